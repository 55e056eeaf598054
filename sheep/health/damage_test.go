package health

import (
	"strings"
	"testing"

	"sheepdog/sheep"
	"sheepdog/sheep/proto"
	"sheepdog/sheep/report"
)

func TestObjectsAreCountedOnceWithTheWorst(t *testing.T) {
	var d damage
	d.add(report.Damage{Total: 4, Objects: []report.Damaged{
		{ID: sheep.DataObject(7, 1), Class: report.Unreadable}, {ID: sheep.DataObject(7, 2), Class: report.Degraded},
		{ID: sheep.InodeObject(9), Class: report.Degraded}, {ID: sheep.InodeObject(8), Class: report.Degraded}}})
	d.add(report.Damage{Total: 7, Plans: 1, Objects: []report.Damaged{
		{ID: sheep.DataObject(7, 1), Class: report.Degraded}, {ID: sheep.DataObject(7, 2), Class: report.Unrepaired}}})
	var r Report
	r.damage(d, func(id sheep.VDIID) *proto.InodeHeader {
		return map[sheep.VDIID]*proto.InodeHeader{7: {Name: "seven"}, 8: {Name: "eight", Tag: "monday", SnapTime: 1}, 9: {}}[id]
	})
	got := strings.Join(r.Reasons, "\n")
	want := `VDI seven: 1 unreadable, 1 unrepaired objects
VDI eight, snapshot monday: 1 degraded objects
left by deleted VDIs, perhaps shared with others: 1 degraded objects
and up to 5 more objects
1 objects cannot be read at present: 0000000700000001
1 operations on disks are under way`
	if r.Level != Degraded || got != want || r.Plans != 1 || len(r.Unreadable) != 1 {
		t.Errorf("got %v, %d plans, %v and\n%s\nwant\n%s", r.Level, r.Plans, r.Unreadable, got, want)
	}

	var well Report
	well.damage(damage{}, nil)
	if well.Level != OK || well.Reasons != nil {
		t.Errorf("nothing is damaged, and the report is %+v", well)
	}
}
