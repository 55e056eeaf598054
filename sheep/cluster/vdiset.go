package cluster

import (
	"slices"

	"sheepdog/sheep"
)

// A vdiSet lists VDIs in ascending order. Views may share it, so a change makes a new list.
type vdiSet []sheep.VDIID

func (u vdiSet) has(vid sheep.VDIID) bool {
	_, found := slices.BinarySearch(u, vid)
	return found
}

func (u *vdiSet) set(vid sheep.VDIID, in bool) {
	switch i, found := slices.BinarySearch(*u, vid); {
	case in && !found:
		*u = slices.Insert(slices.Clone(*u), i, vid)
	case !in && found:
		*u = slices.Delete(slices.Clone(*u), i, i+1)
	}
}

// follow adds the head of a listed VDI that has become a snapshot, and forgets deleted
// VDIs. It reports whether a listed VDI has changed.
func (u *vdiSet) follow(t *vdiTable, changes []VDIChange) (changed bool) {
	for _, c := range changes {
		if !u.has(c.VDI.ID) {
			continue
		}
		changed = true
		switch head := t.successor(c.VDI.Name, changes); {
		case c.Drop || c.VDI.Deleted:
			u.set(c.VDI.ID, false)
		case c.VDI.Snapshot && head != nil:
			u.set(head.vdi.ID, true)
		}
	}
	return changed
}

func (d *decoder) vdiSet() (u vdiSet) {
	for range d.Count(4) {
		u.set(d.vid(), true)
	}
	return u
}
