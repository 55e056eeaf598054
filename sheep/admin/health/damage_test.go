package health

import (
	"context"
	"slices"
	"strings"
	"testing"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
	"sheepdog/sheep/volume/inode"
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
written by VDIs that are deleted, perhaps still used by their successors: 1 degraded objects
and up to 5 more objects
1 objects cannot be read at present: 0000000700000001
1 operations on volumes are under way`
	if r.Level != Degraded || got != want || r.Plans != 1 || len(r.Unreadable) != 1 {
		t.Errorf("got %v, %d plans, %v and\n%s\nwant\n%s", r.Level, r.Plans, r.Unreadable, got, want)
	}

	var well Report
	well.damage(damage{}, nil)
	if well.Level != OK || well.Reasons != nil {
		t.Errorf("nothing is damaged, and the report is %+v", well)
	}
}

// fakeCatalog holds the maps of VDIs. A deleted VDI has nil.
type fakeCatalog map[sheep.VDIID]inode.Entries

func (c fakeCatalog) States(context.Context) (states []proto.VDIState, _ error) {
	for id, entries := range c {
		states = append(states, proto.VDIState{VDI: id, Deleted: entries == nil})
	}
	return states, nil
}

func (fakeCatalog) Header(_ context.Context, id sheep.VDIID) (*proto.InodeHeader, error) {
	return &proto.InodeHeader{VDI: id}, nil
}

func (c fakeCatalog) Allocated(_ context.Context, h *proto.InodeHeader) (inode.Entries, error) {
	return c[h.VDI], nil
}

func TestUnreadableObjectsOfADeletedSnapshotCountForTheirUsers(t *testing.T) {
	var d damage
	for i := range uint32(3) {
		d.add(report.Damage{Objects: []report.Damaged{{ID: sheep.DataObject(7, i), Class: report.Unreadable}}})
	}
	d.findHeirs(t.Context(), fakeCatalog{7: nil, 8: {{Index: 0, VDI: 7}, {Index: 1, VDI: 7}}, 9: {{Index: 1, VDI: 7}, {Index: 2, VDI: 9}}})
	want := []VDI{{ID: 7, Unreadable: 1}, {ID: 8, Unreadable: 2}, {ID: 9, Unreadable: 1}}
	if got := d.vdis(); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
