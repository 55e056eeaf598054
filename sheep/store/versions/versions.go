// Package versions keeps the versions of the copies that a store has changed lately.
//
// The owner of a volume numbers its changes of each object. They arrive in any order, and the
// version of a copy is the number up to which none is missing. The store logs a version only after
// the content that it stands for. So of two copies, that with the higher durable version has
// every change that a client knows to be durable, even if one of the stores was set back.
//
// An entry lives until the lineage of the cluster covers its change, and while the intent log names
// its object. One from before a restart stays until the cluster is healed, because all holders must
// decide by the same evidence. The journal has the latest entries, and the file "versions" the others.
package versions

import (
	"cmp"
	"maps"
	"slices"
	"sync"

	"sheepdog/sheep"
)

// maxAhead bounds the changes of one object that a Table remembers beyond a gap.
const maxAhead = 4096

// An Entry is the version of one copy, or says that the object was removed.
type Entry struct {
	ID      sheep.ObjectID
	Epoch   sheep.Epoch // of the change; 0 in an entry that deletes the one before
	Removed bool
	Version sheep.CopyVersion // zero for a removal without a number, as that of a strip
}

// Journal tells how far the store's journal is.
type Journal interface {
	Last() uint64
	Durable() uint64
}

// A Table has the versions of a store. All methods may be called concurrently.
type Table struct {
	journal Journal // set once, by Start; nil during the replay

	mu       sync.Mutex // guards the following; its holder takes no other lock
	taken    map[sheep.ObjectID]*progress
	unlogged map[sheep.VDIID]map[sheep.ObjectID]*progress
	logged   []logged // in order; not known to be durable yet
	durable  map[sheep.ObjectID]Entry
	changed  bool // the file is outdated
}

// progress is what a copy has taken in memory.
type progress struct {
	Entry
	ahead []change // ascending; after a gap
	due   bool     // it is in Table.unlogged
	idle  bool     // it has had no change since the last call of Age
}

type change struct {
	n       uint64
	durable bool
}

// A logged entry is true once the journal is durable up to the record after.
type logged struct {
	Entry
	after uint64
}

// New returns an empty table.
func New() *Table {
	return &Table{
		taken:    make(map[sheep.ObjectID]*progress),
		unlogged: make(map[sheep.VDIID]map[sheep.ObjectID]*progress),
		durable:  make(map[sheep.ObjectID]Entry),
	}
}

// Start ends the replay, during which every logged entry is durable. No other call may run meanwhile.
func (t *Table) Start(j Journal) { t.journal = j }

// Take notes that the store has applied the numbered change of ref. If that gives the copy the
// version of a durable change, the caller must log the entry before it answers. That change may be
// a later one, which has arrived first.
func (t *Table) Take(ref sheep.Ref, removal, durable bool) (e Entry, mustLog bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	p := t.taken[ref.ID]
	if p == nil {
		p = new(progress)
		t.taken[ref.ID] = p
	}
	before := p.Version
	over := sheep.CopyVersion{Run: ref.Number.Run, Generation: ref.Generation, N: ref.Number.Oldest - 1}
	if over.Compare(before) > 0 {
		p.Version, p.ahead = over, slices.DeleteFunc(p.ahead, func(c change) bool {
			return over.Run != before.Run || over.Generation != before.Generation || c.n <= over.N
		})
	}
	if over.Run != p.Version.Run || over.Generation != p.Version.Generation || ref.Number.N <= p.Version.N {
		return Entry{}, false // its owner has given this attempt up
	}
	p.ID, p.Epoch, p.Removed, p.idle = ref.ID, ref.Epoch, removal, false
	if mustLog = p.advance(change{ref.Number.N, durable}); !mustLog {
		t.markDue(p)
	}
	return p.Entry, mustLog
}

// advance adds c, and reports whether the version has passed a durable change.
func (p *progress) advance(c change) (durable bool) {
	i, known := slices.BinarySearchFunc(p.ahead, c.n, func(c change, n uint64) int { return cmp.Compare(c.n, n) })
	if !known && (i == 0 || len(p.ahead) < maxAhead) {
		p.ahead = slices.Insert(p.ahead, i, c)
	}
	done := 0
	for ; done < len(p.ahead) && p.ahead[done].n == p.Version.N+1; done++ {
		p.Version.N++
		durable = durable || p.ahead[done].durable
	}
	if p.ahead = slices.Delete(p.ahead, 0, done); len(p.ahead) > maxAhead {
		p.ahead = p.ahead[:maxAhead]
	}
	return durable
}

func (t *Table) markDue(p *progress) {
	if p.due {
		return
	}
	vdi := p.ID.VDI()
	if t.unlogged[vdi] == nil {
		t.unlogged[vdi] = make(map[sheep.ObjectID]*progress)
	}
	t.unlogged[vdi][p.ID], p.due = p, true
}

func (t *Table) clearDue(p *progress) {
	if !p.due {
		return
	}
	p.due = false
	vdi := p.ID.VDI()
	if delete(t.unlogged[vdi], p.ID); len(t.unlogged[vdi]) == 0 {
		delete(t.unlogged, vdi)
	}
}

// Due returns the entries that a flush of vdi must log. The flush takes them before its syncs.
func (t *Table) Due(vdi sheep.VDIID) []Entry {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.appendDue(nil, vdi)
}

// AllDue is Due for all VDIs.
func (t *Table) AllDue() (due []Entry) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for vdi := range t.unlogged {
		due = t.appendDue(due, vdi)
	}
	return due
}

func (t *Table) appendDue(due []Entry, vdi sheep.VDIID) []Entry {
	for _, p := range t.unlogged[vdi] {
		due = append(due, p.Entry)
	}
	return due
}

// Log notes entries whose content is in the journal or in synced files. It calls record, which
// appends their record. No checkpoint can free that record and miss the entries, and no flush can
// skip them before the record exists.
func (t *Table) Log(entries []Entry, record func() error) error {
	t.mu.Lock()
	for _, e := range entries {
		t.log(e)
	}
	t.mu.Unlock()
	if err := record(); err != nil {
		return err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, e := range entries {
		if p := t.taken[e.ID]; p != nil && p.Entry == e {
			t.clearDue(p)
		}
	}
	return nil
}

// Removed notes that the file of id is gone, before the record of that is appended. With epoch 0
// the object may live on elsewhere, and the table forgets it.
func (t *Table) Removed(id sheep.ObjectID, epoch sheep.Epoch) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.removed(id, epoch)
}

func (t *Table) removed(id sheep.ObjectID, epoch sheep.Epoch) {
	if p := t.taken[id]; p != nil {
		t.clearDue(p)
		delete(t.taken, id)
	}
	t.log(Entry{ID: id, Epoch: epoch, Removed: epoch != 0})
}

// Age forgets the objects whose last numbered change came after the start and before the previous
// call, unless keep returns true for them. keep must take no lock.
func (t *Table) Age(keep func(sheep.ObjectID) bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for id, p := range t.taken {
		if p.idle && !keep(id) {
			t.removed(id, 0)
		}
		p.idle = true
	}
}

// Healed forgets the objects without a numbered change since the start, unless keep returns true
// for them. keep must take no lock.
func (t *Table) Healed(keep func(sheep.ObjectID) bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.settle()
	for id := range t.durable {
		if t.taken[id] == nil && !keep(id) {
			t.removed(id, 0)
		}
	}
}

// Forget drops what the table knows of id.
func (t *Table) Forget(id sheep.ObjectID) { t.Removed(id, 0) }

func (t *Table) log(e Entry) {
	if t.journal == nil {
		t.set(e)
		return
	}
	t.logged = append(t.logged, logged{e, t.journal.Last()})
	t.settle()
}

// settle applies the logged entries that have become true.
func (t *Table) settle() {
	done := 0
	for ; done < len(t.logged) && t.logged[done].after <= t.journal.Durable(); done++ {
		t.set(t.logged[done].Entry)
	}
	if done > 0 {
		t.logged = slices.Delete(t.logged, 0, done)
	}
}

// set makes e the durable entry, unless it has a number that is outdated. Flushes and writes log
// their entries in any order. A repeated removal keeps the number of the first.
func (t *Table) set(e Entry) {
	old, known := t.durable[e.ID]
	switch {
	case e.Epoch == 0:
		delete(t.durable, e.ID)
		t.changed = t.changed || known
	case e.Version.Compare(old.Version) > 0, e.Version == sheep.CopyVersion{} && !(old.Removed && old.Epoch == e.Epoch):
		t.durable[e.ID], t.changed = e, true
	}
}

// Of returns the durable entry of id, or the zero Entry.
func (t *Table) Of(id sheep.ObjectID) Entry {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.settle()
	return t.durable[id]
}

// All returns the durable entries, in no order.
func (t *Table) All() []Entry {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.settle()
	return slices.Collect(maps.Values(t.durable))
}

// Clear forgets all entries. The caller removes the file.
func (t *Table) Clear() {
	t.mu.Lock()
	defer t.mu.Unlock()
	clear(t.taken)
	clear(t.unlogged)
	clear(t.durable)
	t.logged, t.changed = nil, false
}
