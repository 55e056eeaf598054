package copies

import (
	"sync"
	"sync/atomic"

	"sheepdog/sheep"
	"sheepdog/sheep/base/delta"
	"sheepdog/sheep/base/wait"
)

// Hooks connect a Tracker to recovery. The Tracker calls them under its lock, so they
// must not call the Tracker.
type Hooks struct {
	Holds    func(sheep.ObjectID, sheep.Epoch) bool // as for NewTable
	Bad      func(sheep.ObjectID)                   // a good copy has become bad
	Dirty    func(sheep.ObjectID)                   // a missing copy has a new dirty range
	Verified func(sheep.ObjectID)                   // a copy has become up to date
}

// A Tracker is the Table of a running node. The replica asks it before every request and
// reports failed copies to it. Recovery records its results in it. A Tracker is safe for
// concurrent use, and answers for a healthy node without taking a lock.
type Tracker struct {
	hooks   Hooks
	objects wait.Mutexes[sheep.ObjectID] // comes before mu

	// The fast paths. They are written under mu and read without it.
	upToDateIn atomic.Uint32                        // epoch in which all copies are up to date, or 0
	covered    atomic.Pointer[func(sheep.Ref) bool] // see Defer; may be nil

	mu      sync.Mutex
	table   *Table        // guarded by mu
	changed chan struct{} // guarded by mu; wake closes and replaces it
}

// NewTracker returns the tracker of a node that has just started. NewTable explains recorded
// and intents.
func NewTracker(hooks Hooks, recorded sheep.Epoch, intents []sheep.ObjectID) *Tracker {
	return &Tracker{hooks: hooks, table: NewTable(hooks.Holds, recorded, intents), changed: make(chan struct{})}
}

// AllUpToDate reports whether every copy of the node is up to date in epoch e.
func (t *Tracker) AllUpToDate(e sheep.Epoch) bool {
	return e != 0 && t.upToDateIn.Load() == uint32(e)
}

// UpToDate reports whether the node's copy of the object, or its absence, is up to date.
func (t *Tracker) UpToDate(ref sheep.Ref) bool {
	if t.AllUpToDate(ref.Epoch) {
		return true
	}
	if covered := t.covered.Load(); covered != nil && (*covered)(ref) {
		return true
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.table.State(ref.ID) == UpToDate
}

// Missing reports whether the node has yet to fetch the object in the epoch of ref.
func (t *Tracker) Missing(ref sheep.Ref) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.table.epoch == ref.Epoch && t.table.State(ref.ID) == Missing
}

// Lagging reports whether the other holders have taken a write of this epoch in place of the copy.
func (t *Tracker) Lagging(id sheep.ObjectID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.table.WasDirty(id)
}

// Record is Table.Record.
func (t *Tracker) Record(id sheep.ObjectID) Record {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.table.Record(id)
}

// OwnIntents is Table.OwnIntents.
func (t *Tracker) OwnIntents(vdi sheep.VDIID) []sheep.ObjectID {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.table.OwnIntents(vdi)
}

// MarkDirty records that the other holders have changed n bytes at off. It returns false
// unless the copy is Missing. The write must then wait for the copy.
func (t *Tracker) MarkDirty(ref sheep.Ref, off, n uint32) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.table.MarkDirty(ref.ID, ref.Epoch, delta.Range{Off: off, End: off + n}) {
		return false
	}
	t.hooks.Dirty(ref.ID)
	return true
}

// MarkBad records that the copy of id is gone, or that a read or a write of it has failed.
// Requests then wait until recovery has replaced it.
func (t *Tracker) MarkBad(id sheep.ObjectID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.leaveFastPaths()
	if !t.table.Record(id).Bad {
		t.hooks.Bad(id)
	}
	t.table.MarkBad(id)
	t.wake()
}

// MarkLost is MarkBad for the many copies of a failed disk. It calls no hook. The disk may
// have just returned, so the next attempt to read the copies is due at once.
func (t *Tracker) MarkLost(ids []sheep.ObjectID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.leaveFastPaths()
	for _, id := range ids {
		t.table.MarkReadable(id) // forgets the last attempt
		t.table.MarkBad(id)
	}
	t.wake()
}

// MarkUnverified records that a write may have reached the copy of id in part, or only
// other copies. Requests then wait until recovery has compared the copies.
func (t *Tracker) MarkUnverified(id sheep.ObjectID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if r := t.table.Record(id); !r.Revoked || r.Aligned {
		t.leaveFastPaths()
		t.table.MarkUnverified(id)
		t.wake()
	}
}

// MarkRefused is MarkUnverified for a write that this copy has refused. Clients may read that
// write from other copies, so this one loses ties with them.
func (t *Tracker) MarkRefused(id sheep.ObjectID) {
	t.With(func(table *Table) { table.update(id, func(r *Record) { r.Stale = true }) })
	t.MarkUnverified(id)
}

// Revoke is MarkUnverified for a caller that repairs the copy itself. It does not wake recovery.
func (t *Tracker) Revoke(id sheep.ObjectID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.leaveFastPaths()
	t.table.MarkUnverified(id)
}

// LockObject keeps other verifications and replacements of the object waiting.
func (t *Tracker) LockObject(id sheep.ObjectID) (unlock func()) { return t.objects.Lock(id) }

// Replace runs fn, which replaces or removes the whole object, while no verification of
// the object runs. If fn succeeds, the copy is verified in the epoch of ref.
//
// Even a complete node may run a verification: no pass waits for that of a removed object.
func (t *Tracker) Replace(ref sheep.Ref, fn func() error) error {
	defer t.LockObject(ref.ID)()
	if t.AllUpToDate(ref.Epoch) {
		return fn()
	}
	if err := fn(); err != nil {
		return err
	}
	// Right after a departure MarkVerified records nothing. The verification that follows
	// must then recall this change.
	t.With(func(table *Table) { table.SetAnswered(ref.ID, true) })
	t.MarkVerified(ref.ID, ref.Epoch)
	return nil
}

// MarkVerified is Table.MarkVerified.
func (t *Tracker) MarkVerified(id sheep.ObjectID, e sheep.Epoch) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.table.MarkVerified(id, e) {
		return
	}
	t.hooks.Verified(id)
	if t.table.AllUpToDate() {
		t.upToDateIn.Store(uint32(e))
	}
}

// MarkComplete is Table.MarkComplete.
func (t *Tracker) MarkComplete(e sheep.Epoch) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	err := t.table.MarkComplete(e)
	if err == nil {
		t.upToDateIn.Store(uint32(e))
	}
	return err
}

// Defer records that a pass has verified all copies in epoch e except the deferred ones.
// The other objects for which holds returns true then count as up to date, until the epoch
// ends or any copy is revoked. Requests call holds without a lock. Defer keeps the map.
func (t *Tracker) Defer(e sheep.Epoch, deferred map[sheep.ObjectID]bool, holds func(sheep.Ref) bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.table.CheckPass(e, deferred) == nil {
		t.covered.Store(new(func(ref sheep.Ref) bool { return ref.Epoch == e && !deferred[ref.ID] && holds(ref) }))
	}
}

// NewView moves the table to epoch e, and wakes recovery. It calls install under the same
// lock, so Hooks.Holds and the table change as one step. install reports whether a member
// has left.
func (t *Tracker) NewView(e sheep.Epoch, install func() (memberLeft bool)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if e != t.table.epoch {
		t.leaveFastPaths()
	}
	t.table.NewEpoch(e, install())
	t.wake()
}

// Clear forgets all copies, because the store has been formatted.
func (t *Tracker) Clear() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.leaveFastPaths()
	t.table = NewTable(t.hooks.Holds, 0, nil)
	t.wake()
}

// With calls fn with the locked table. fn must not change the epoch or revoke an up-to-date
// copy: only the Tracker's own methods close the fast paths.
func (t *Tracker) With(fn func(*Table)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	fn(t.table)
}

// Changed returns a channel that is closed when recovery may have new work.
func (t *Tracker) Changed() <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.changed
}

// Wake closes the channel of Changed.
func (t *Tracker) Wake() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.wake()
}

func (t *Tracker) wake() {
	close(t.changed)
	t.changed = make(chan struct{})
}

func (t *Tracker) leaveFastPaths() {
	t.upToDateIn.Store(0)
	t.covered.Store(nil)
}
