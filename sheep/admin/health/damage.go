package health

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
)

// maxListed bounds the objects and the VDIs that a report lists.
const maxListed = 1000

// A VDI counts the damaged objects of one VDI. Each object counts once, in the worst
// class that any node reports.
type VDI struct {
	ID         sheep.VDIID
	Name       string // empty if it cannot be read
	Snapshot   string // its tag, or its id if it has none; empty for a working VDI
	Degraded   uint64 // a copy is missing or unverified
	Unrepaired uint64 // copies may differ
	Unreadable uint64 // no copy can be read at present
}

func (v VDI) String() string {
	name := v.Name
	if name == "" {
		name = fmt.Sprintf("number %v", v.ID)
	}
	if v.Snapshot != "" {
		name += ", snapshot " + v.Snapshot
	}
	return fmt.Sprintf("VDI %s: %s", name, v.counts())
}

func (v *VDI) count(class report.DamageClass) {
	switch class {
	case report.Unreadable:
		v.Unreadable++
	case report.Unrepaired:
		v.Unrepaired++
	default:
		v.Degraded++
	}
}

// counts returns the numbers of damaged objects in words.
func (v VDI) counts() string {
	var words []string
	for _, count := range []struct {
		n    uint64
		what report.DamageClass
	}{{v.Unreadable, report.Unreadable}, {v.Unrepaired, report.Unrepaired}, {v.Degraded, report.Degraded}} {
		if count.n > 0 {
			words = append(words, fmt.Sprintf("%d %v", count.n, count.what))
		}
	}
	return strings.Join(words, ", ") + " objects"
}

func (v VDI) level() Level {
	if v.Unreadable > 0 {
		return Degraded
	}
	return Recovering
}

// damage merges the damage reports of all nodes.
type damage struct {
	objects map[sheep.ObjectID]report.DamageClass
	heirs   map[sheep.ObjectID][]sheep.VDIID // see findHeirs
	plans   uint64
	more    uint64 // objects that were counted and not named
}

func (d *damage) add(r report.Damage) {
	if d.objects == nil {
		d.objects = make(map[sheep.ObjectID]report.DamageClass)
	}
	for _, o := range r.Objects {
		d.objects[o.ID] = max(d.objects[o.ID], o.Class)
	}
	d.more += r.Total - min(r.Total, uint64(len(r.Objects)))
	d.plans = max(d.plans, r.Plans)
}

// vdis returns the counts for each VDI.
func (d *damage) vdis() []VDI {
	all := make(map[sheep.VDIID]*VDI)
	for id, class := range d.objects {
		users := d.heirs[id]
		if len(users) == 0 {
			users = []sheep.VDIID{id.VDI()}
		}
		for _, user := range users {
			if all[user] == nil {
				all[user] = &VDI{ID: user}
			}
			all[user].count(class)
		}
	}
	var list []VDI
	for _, id := range slices.Sorted(maps.Keys(all)) {
		list = append(list, *all[id])
	}
	return list
}

// unreadable returns the objects that nobody can read, ascending.
func (d *damage) unreadable() (ids []sheep.ObjectID) {
	for _, id := range slices.Sorted(maps.Keys(d.objects)) {
		if d.objects[id] == report.Unreadable {
			ids = append(ids, id)
		}
	}
	return ids
}

// damage adds the findings about damaged objects. header reads the header of a VDI, or
// returns nil. damage does not call it for an unreadable inode, because that read could
// hang.
//
// All deleted VDIs share one finding. Their objects still count, because snapshots and
// clones may use them.
func (r *Report) damage(d damage, header func(sheep.VDIID) *proto.InodeHeader) {
	var deleted VDI
	vdis := d.vdis()
	for _, v := range vdis[:min(len(vdis), maxListed)] {
		var h *proto.InodeHeader
		if d.objects[sheep.InodeObject(v.ID)] != report.Unreadable {
			h = header(v.ID)
		}
		switch {
		case h == nil:
		case h.Deleted():
			deleted.Degraded += v.Degraded
			deleted.Unrepaired += v.Unrepaired
			deleted.Unreadable += v.Unreadable
			continue
		case h.Snapshot():
			v.Name, v.Snapshot = h.Name, cmp.Or(h.Tag, fmt.Sprint(h.SnapID))
		default:
			v.Name = h.Name
		}
		r.VDIs = append(r.VDIs, v)
		r.find(v.level(), "%v", v)
	}
	if deleted != (VDI{}) {
		r.find(deleted.level(), "written by VDIs that are deleted, perhaps still used by their successors: %s", deleted.counts())
	}
	r.Plans = d.plans
	if d.more > 0 {
		r.find(Recovering, "and up to %d more objects", d.more)
	}
	if ids := d.unreadable(); len(ids) > 0 {
		r.Unreadable = ids[:min(len(ids), maxListed)]
		r.find(Degraded, "%d objects cannot be read at present: %s", len(ids), shortList(ids))
	}
	if d.plans > 0 {
		r.find(OK, "%d operations on volumes are under way", d.plans)
	}
}

// shown is how many objects a reason names.
const shown = 8

func shortList(ids []sheep.ObjectID) string {
	var names []string
	for _, id := range ids[:min(len(ids), shown)] {
		names = append(names, id.String())
	}
	if len(ids) > shown {
		names = append(names, "...")
	}
	return strings.Join(names, " ")
}

// suspects adds the members whose contact with the leader is overdue. A driver without
// a leader reports none.
func (r *Report) suspects(peers report.Members) {
	for _, p := range peers {
		if p.Suspect && p.Member {
			r.find(Degraded, "node %v is suspect: it was not heard from for %v", p.Node, p.Silent)
		}
	}
}
