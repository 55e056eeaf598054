package cluster

import (
	"context"
	"fmt"
	"slices"

	"sheepdog/sheep"
)

// uncached lists, in ascending order, the VDIs that object caches must leave alone. Views
// share the list, so a change makes a new one.
type uncached []sheep.VDIID

func (u uncached) has(vid sheep.VDIID) bool {
	_, found := slices.BinarySearch(u, vid)
	return found
}

func (u *uncached) set(vid sheep.VDIID, off bool) {
	switch i, found := slices.BinarySearch(*u, vid); {
	case off && !found:
		*u = slices.Insert(slices.Clone(*u), i, vid)
	case !off && found:
		*u = slices.Delete(slices.Clone(*u), i, i+1)
	}
}

// follow passes the setting from a new snapshot on to its head, and forgets deleted VDIs.
// It reports whether a listed VDI has changed.
func (u *uncached) follow(t *vdiTable, changes []VDIChange) (changed bool) {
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

// Cacheable reports whether object caches may serve a VDI.
func (v *View) Cacheable(vid sheep.VDIID) bool { return !uncached(v.Uncached).has(vid) }

// setCachingMsg switches the caching of a VDI and its snapshots on or off.
type setCachingMsg struct {
	vid sheep.VDIID
	on  bool
}

func (setCachingMsg) kind() messageKind        { return kindSetCaching }
func (m setCachingMsg) append(b []byte) []byte { return appendBool(appendVID(b, m.vid), m.on) }

func (m setCachingMsg) apply(s *state, _ *member, _ *Entry, fx *effects) error {
	if err := s.serving(); err != nil {
		return err
	}
	st := s.vdis.all[m.vid]
	if st == nil || st.vdi.Deleted {
		return sheep.ErrNoVDI
	}
	for _, vid := range s.vdis.named[st.vdi.Name] {
		s.uncached.set(vid, !m.on && !s.vdis.all[vid].vdi.Deleted)
	}
	fx.view = true
	return nil
}

// SetCaching lets the object caches of all nodes serve a VDI, or forbids it. The setting
// covers the VDI's snapshots and the heads that follow it.
func (c *Cluster) SetCaching(ctx context.Context, vid sheep.VDIID, on bool) error {
	return c.command(ctx, fmt.Sprintf("switch the caching of VDI %v", vid), setCachingMsg{vid, on})
}
