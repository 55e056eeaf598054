package cluster

import (
	"maps"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/base/codec"
)

// A vdiState is one entry of the VDI table.
type vdiState struct {
	vdi    sheep.VDI
	used   bool        // its number is taken
	epoch  sheep.Epoch // write epoch of the contributed inode; 0 if the log made the entry
	lock   sheep.Lock
	tenure sheep.Tenure // of the last lock, which may have ended

	orphaned bool // an owner has died since the last healed epoch
	loss     WriteLoss
	ticket   ticket
}

// A vdiTable holds the VDIs by number and by name.
//
// The inodes in the stores are the durable record of the VDIs. When a cluster starts, its
// members fill the table from their copies of the inodes. From then on the log's decisions
// change it, and no contributed copy overrides these.
type vdiTable struct {
	all   map[sheep.VDIID]*vdiState
	named map[string][]sheep.VDIID // each ascending
}

func newVDITable() vdiTable {
	return vdiTable{all: map[sheep.VDIID]*vdiState{}, named: map[string][]sheep.VDIID{}}
}

// put adds or replaces a VDI. The entry keeps its lock, and a taken number stays taken.
func (t *vdiTable) put(v sheep.VDI, used bool) *vdiState {
	st := t.all[v.ID]
	if st == nil {
		st = &vdiState{lock: sheep.Lock{State: sheep.Unlocked}}
		t.all[v.ID] = st
	} else {
		t.unname(st.vdi)
	}
	st.vdi = v
	st.used = st.used || used
	ids := t.named[v.Name]
	i, _ := slices.BinarySearch(ids, v.ID)
	t.named[v.Name] = slices.Insert(ids, i, v.ID)
	return st
}

func (t *vdiTable) drop(id sheep.VDIID) {
	if st := t.all[id]; st != nil {
		t.unname(st.vdi)
		delete(t.all, id)
	}
}

func (t *vdiTable) unname(v sheep.VDI) {
	ids := t.named[v.Name]
	if i, found := slices.BinarySearch(ids, v.ID); found {
		ids = slices.Delete(ids, i, i+1)
	}
	if len(ids) == 0 {
		delete(t.named, v.Name)
		return
	}
	t.named[v.Name] = ids
}

// isHead reports whether clients write to the VDI.
func (v *vdiState) isHead() bool { return v.vdi.Name != "" && !v.vdi.Snapshot && !v.vdi.Deleted }

// heads returns the VDIs of a name that clients write to. A sound disk has one.
func (t *vdiTable) heads(name string) (heads []*vdiState) {
	for _, id := range t.named[name] {
		if st := t.all[id]; st.isHead() {
			heads = append(heads, st)
		}
	}
	return heads
}

// exists reports whether a disk or a snapshot has the name.
func (t *vdiTable) exists(name string) bool {
	return name != "" && slices.ContainsFunc(t.named[name], func(id sheep.VDIID) bool { return !t.all[id].vdi.Deleted })
}

// namesOf returns the names that the changes concern. The caller has yet to apply the changes,
// because a deletion erases the name.
func (t *vdiTable) namesOf(changes []VDIChange) (names []string) {
	for _, c := range changes {
		if st := t.all[c.VDI.ID]; st != nil {
			names = append(names, st.vdi.Name)
		}
	}
	return names
}

// contribute merges one store's copy of an inode. The newest write epoch wins.
func (t *vdiTable) contribute(k KnownVDI) {
	if st := t.all[k.VDI.ID]; st != nil && st.epoch >= k.Epoch {
		return
	}
	t.put(k.VDI, true).epoch = k.Epoch
}

// sorted returns the numbers of all VDIs, ascending.
func (t *vdiTable) sorted() []sheep.VDIID {
	return slices.Sorted(maps.Keys(t.all))
}

// bitmap returns a bit for each number, set where want says so.
func (t *vdiTable) bitmap(want func(*vdiState) bool) []byte {
	b := make([]byte, sheep.MaxVDIs/8)
	for id, st := range t.all {
		if want(st) {
			b[id/8] |= 1 << (id % 8)
		}
	}
	return b
}

// addVDIMsg registers a VDI, and makes old, if there is one, its snapshot.
type addVDIMsg struct {
	old  sheep.VDIID
	vdi  sheep.VDI
	used bool
}

func (addVDIMsg) kind() messageKind { return kindAddVDI }

func (m addVDIMsg) append(b []byte) []byte {
	b = appendVID(b, m.old)
	b = appendVDI(b, m.vdi)
	return codec.AppendBool(b, m.used)
}

func (m addVDIMsg) apply(s *state, _ *member, _ *Entry, _ *effects) error {
	if err := validVDI(m.vdi); err != nil {
		return err
	}
	if old := s.vdis.all[m.old]; old != nil {
		old.vdi.Snapshot = true
	}
	s.vdis.put(m.vdi, m.used).epoch = 0
	return nil
}

// forgetVDIMsg says that the inode of a VDI was removed by an epoch. A store that missed
// the removal may have contributed the VDI at the cluster's start.
type forgetVDIMsg struct {
	vid   sheep.VDIID
	epoch sheep.Epoch
}

func (forgetVDIMsg) kind() messageKind { return kindForgetVDI }

func (m forgetVDIMsg) append(b []byte) []byte {
	return le.AppendUint32(appendVID(b, m.vid), uint32(m.epoch))
}

func (m forgetVDIMsg) apply(s *state, _ *member, _ *Entry, _ *effects) error {
	if st := s.vdis.all[m.vid]; st != nil && st.epoch != 0 && st.epoch < m.epoch {
		s.vdis.drop(m.vid)
	}
	return nil
}
