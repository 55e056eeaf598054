package state

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/base/codec"
)

// A deadline bounds how long a client's request waits before it fails. By default there is
// none.

// AsCluster is the deadline of a VDI that has none of its own.
const AsCluster time.Duration = -1

// deadlines holds the deadlines in nanoseconds; 0 means no deadline.
type deadlines struct {
	cluster int64
	vdis    map[sheep.VDIID]int64 // those with one of their own
}

// appendDeadlines appends what d.deadlines reads.
func appendDeadlines(b []byte, dl deadlines) []byte {
	b = le.AppendUint64(b, uint64(dl.cluster))
	return codec.AppendList(b, slices.Sorted(maps.Keys(dl.vdis)), func(b []byte, vid sheep.VDIID) []byte {
		return le.AppendUint64(appendVID(b, vid), uint64(dl.vdis[vid]))
	})
}

func (d *decoder) deadlines() deadlines {
	dl := deadlines{cluster: int64(d.U64())}
	for range d.Count(12) {
		vid, value := d.vid(), time.Duration(d.U64())
		d.FailIf(value < 0)
		dl.set(vid, value)
	}
	return dl
}

// set sets the deadline of a VDI.
func (dl *deadlines) set(vid sheep.VDIID, value time.Duration) {
	if value == AsCluster {
		delete(dl.vdis, vid)
		return
	}
	if dl.vdis == nil {
		dl.vdis = make(map[sheep.VDIID]int64)
	}
	dl.vdis[vid] = int64(value)
}

// follow copies the deadline of a new snapshot to the new head, and drops the deadlines of
// deleted VDIs. It reports whether anything has changed.
func (dl *deadlines) follow(t *vdiTable, changes []sheep.VDIChange) (changed bool) {
	for _, c := range changes {
		value, ok := dl.vdis[c.VDI.ID]
		if !ok {
			continue
		}
		switch head := t.successor(c.VDI.Name, changes); {
		case c.Drop || c.VDI.Deleted:
			dl.set(c.VDI.ID, AsCluster)
			changed = true
		case c.VDI.Snapshot && head != nil:
			dl.set(head.vdi.ID, time.Duration(value)) // the snapshot keeps it, too
			changed = true
		}
	}
	return changed
}

// show puts dl into a view.
func (dl *deadlines) show(v *View) {
	v.Deadline = time.Duration(dl.cluster)
	for vid, value := range dl.vdis {
		if v.VDIDeadlines == nil {
			v.VDIDeadlines = make(map[sheep.VDIID]time.Duration, len(dl.vdis))
		}
		v.VDIDeadlines[vid] = time.Duration(value)
	}
}

// DeadlineOf returns how long clients wait for requests to a VDI; 0 is for ever.
func (v *View) DeadlineOf(vid sheep.VDIID) time.Duration {
	if d, ok := v.VDIDeadlines[vid]; ok {
		return d
	}
	return v.Deadline
}

// SetDeadlineMsg sets the deadline of a VDI, or of the cluster.
type SetDeadlineMsg struct {
	VDI   sheep.VDIID // 0 for the cluster
	Value int64
}

func (SetDeadlineMsg) kind() messageKind { return kindSetDeadline }

func (m SetDeadlineMsg) append(b []byte) []byte {
	return le.AppendUint64(appendVID(b, m.VDI), uint64(m.Value))
}

func (m SetDeadlineMsg) apply(s *state, _ *member, _ *Entry, fx *Effects) error {
	if err := s.serving(); err != nil {
		return err
	}
	value := time.Duration(m.Value)
	if value < 0 && (m.VDI == 0 || value != AsCluster) {
		return fmt.Errorf("%w: a deadline of %v", sheep.ErrInvalid, value)
	}
	if m.VDI == 0 {
		s.deadlines.cluster = m.Value
	} else {
		if st := s.vdis.all[m.VDI]; st == nil || st.vdi.Deleted {
			return sheep.ErrNoVDI
		}
		s.deadlines.set(m.VDI, value)
	}
	fx.View = true
	return nil
}
