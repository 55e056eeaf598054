package store

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"os"
	"slices"
	"sync"
	"sync/atomic"

	"sheepdog/sheep"
	"sheepdog/sheep/store/fdcache"
)

// A sync runs without the object's mutex, so writes go on meanwhile. It takes a snapshot
// of the object's counters first. If they are unchanged afterwards, the object is clean.
// Otherwise the sync counts only for the records up to the snapshot.

// syncWorkers is how many files the store syncs at once. The file system commits them
// together.
const syncWorkers = 8

// checkpointRounds is the least number of steps in which a checkpoint syncs its files. Commits of
// the journal wait behind each step in the disk's queue. With few files, eight syncs at once made
// the slowest writes five times slower at the same rate.
const checkpointRounds = 32

// maxBulk is how many files share one sync of their disk. A file that is written during that
// sync needs its own after all, and commits of the journal queue behind it.
const maxBulk = 1024

// syncID makes the file of id durable. It returns a record that the caller must wait for,
// or a replay may overwrite the file.
func (d *Disks) syncID(id sheep.ObjectID) (uint64, error) {
	if err := d.enter(); err != nil {
		return 0, err
	}
	defer d.leave()
	d.resetIfOutdated(id)
	o, _ := d.table.acquire(id)
	defer d.release(o)
	if err := d.syncObject(o, true); err != nil {
		return 0, err
	}
	return d.journal.Last(), nil // not before the Synced record
}

// A snapshot is the state of an object just before a sync.
type snapshot struct {
	upTo    uint64 // every record up to this one is in the file
	changes uint64
	quiet   bool // no change was under way
	live    bool // the journal may hold records of the object
	attr    bool
	name    bool // the name must be durable, too
	direct  bool
}

// syncObject makes the file of o, which the caller has pinned, durable.
//
// A replay of older records must not overwrite a direct write. So with mark, syncObject
// appends a Synced record after the sync. The direct write is durable only when that
// record is.
func (d *Disks) syncObject(o *object, mark bool) error {
	for {
		f, snap, err := d.snapshot(o)
		if err != nil {
			return fmt.Errorf("sync %v: %w", o.id, err)
		}
		if f == nil {
			return nil
		}
		err = d.syncFile(f, snap.attr)
		if errors.Is(err, os.ErrClosed) {
			continue // the file was replaced or removed meanwhile
		}
		if err != nil {
			d.markBad(o, f, err)
			return failure("sync", o.id, err)
		}
		if err := d.finishDirect(o, f, snap, mark); err != nil {
			return fmt.Errorf("sync %v: %w", o.id, err)
		}
		d.table.synced(o, f, snap, mark)
		d.objectSyncs.Add(1)
		return nil
	}
}

// syncFile makes the content of f durable, with attr also the write epoch, and a strip's
// label in any case. Checksums that wait in the attribute share the sync.
func (d *Disks) syncFile(f *objectFile, attr bool) error {
	if f.strip != nil {
		if err := d.saveAttrs(f); err != nil {
			return err
		}
	} else if !attr && !f.Saved() {
		return f.DataSync()
	}
	return f.Sync()
}

// saveAttrs writes the checksums of f, and the label of a strip, for the next Sync.
func (d *Disks) saveAttrs(f *objectFile) error {
	if f.strip != nil {
		if err := d.saveLabel(f); err != nil {
			return err
		}
	}
	return d.saveChecksums(f)
}

// snapshot returns the file of o, nil if it needs no sync, and what the sync
// will make durable. A change is applied before its record is appended.
func (d *Disks) snapshot(o *object) (*objectFile, snapshot, error) {
	d.table.mu.Lock()
	defer d.table.mu.Unlock()
	switch {
	case o.bad.Load():
		return nil, snapshot{}, errBad
	case o.dirtySince == 0 && !o.direct:
		return nil, snapshot{}, nil
	}
	return o.file, snapshot{
		upTo:    d.journal.Last(),
		changes: o.changes,
		quiet:   o.writers.Load() == 0,
		live:    o.logged.Load() >= d.journal.Tail(),
		attr:    o.attrDirty,
		name:    o.nameDirty && o.direct,
		direct:  o.direct,
	}, nil
}

// finishDirect follows the sync of a direct write: it syncs a new name and appends the
// Synced record.
func (d *Disks) finishDirect(o *object, f *objectFile, snap snapshot, mark bool) error {
	if snap.name {
		if err := cmp.Or(d.syncNames(), f.disk.Tripped()); err != nil {
			return err
		}
	}
	if !mark || !snap.direct || !snap.live {
		return nil
	}
	_, err := d.logSynced(o, snap.upTo)
	return err
}

// synced records a successful sync of f. The object stays dirty if it has changed since
// snap.
func (t *table) synced(o *object, f *objectFile, snap snapshot, mark bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if o.file != f {
		return
	}
	if snap.name {
		o.nameDirty = false
	}
	if !snap.quiet || o.changes != snap.changes {
		if o.dirtySince != 0 { // else a later sync has finished first
			o.dirtySince = max(o.dirtySince, snap.upTo+1)
		}
		return
	}
	o.dirtySince, o.attrDirty = 0, false
	delete(t.dirty, o)
	if mark {
		o.direct = false
		o.unlogged.Store(0)
		delete(t.direct, o)
	}
}

// checkpoint makes the records up to upTo unnecessary. Appenders may wait for it with an
// object's mutex held. So it must neither append nor take such a mutex.
func (d *Disks) checkpoint(upTo uint64) error {
	d.spills.mu.Lock()
	defer d.spills.mu.Unlock()
	d.checkpointing.Store(min(upTo, d.journal.Last())) // Last is 0 during the replay
	// A write that is applied too early for the spill file makes its strip dirty in time
	// for the syncs below.
	if err := d.spill(upTo); err != nil {
		return err
	}
	t := &d.table
	t.mu.Lock()
	var objects []*object
	for o := range t.dirty {
		if o.dirtySince <= upTo || o.file.strip != nil { // a strip changes after its records
			o.pins.Add(1)
			objects = append(objects, o)
		}
	}
	t.mu.Unlock()
	// A failed sync has marked its object bad, or has failed the journal.
	_ = d.syncAll(objects, false, min(syncWorkers, len(d.working())*max(1, len(objects)/checkpointRounds)))
	d.syncChecksums(t.isUnsealed)
	if err := d.journal.Err(); err != nil {
		return err // an overlay may still need the records
	}
	// The tombstones are copied first. So the sync of the names covers every creation that
	// has cleared one.
	tombstones := d.table.changedRemovals()
	if err := d.syncAllNames(); err != nil {
		return err
	}
	if err := cmp.Or(d.saveRemovals(tombstones), d.keepMissed(upTo)); err != nil {
		return err // the journal fails
	}
	tail := d.journal.Tail()
	t.mu.Lock()
	for id, seq := range t.removed {
		if seq < tail {
			delete(t.removed, id)
		}
	}
	t.mu.Unlock()
	d.unlistReplaced(upTo)
	d.removeUnusedMissed()
	return d.removeObsoleteSpills()
}

// syncAll calls syncObject for pinned objects, and releases them.
func (d *Disks) syncAll(objects []*object, mark bool, workers int) error {
	var mu sync.Mutex
	var errs []error
	slices.SortFunc(objects, func(a, b *object) int { return cmp.Compare(a.id, b.id) }) // neighbours are often close on the disk
	for some := range slices.Chunk(objects, maxBulk) {
		d.syncInBulk(some)
		withWorkers(workers, some, func(o *object) {
			defer d.table.release(o)
			if err := d.syncObject(o, mark); err != nil {
				mu.Lock()
				defer mu.Unlock()
				errs = append(errs, err)
			}
		})
	}
	return errors.Join(errs...)
}

// syncInBulk spares many pinned objects the cost of their own syncs, if their disks can do
// that. These syncs must still follow, and they report the failures.
func (d *Disks) syncInBulk(objects []*object) {
	if len(objects) < fdcache.MinSyncAll {
		return
	}
	for _, o := range objects {
		if f, _, _ := d.snapshot(o); f != nil {
			_ = f.overlay.WriteOut()
		}
	}
	inParallel(d.working(), func(k *disk) { _ = k.fs.SyncAll(math.MaxInt64) })
}

// inParallel is withWorkers for syncWorkers.
func inParallel[T any](items []T, fn func(T)) { withWorkers(syncWorkers, items, fn) }

// withWorkers calls fn for all items on up to so many goroutines, the caller's included.
func withWorkers[T any](workers int, items []T, fn func(T)) {
	var taken atomic.Int64
	work := func() {
		for i := taken.Add(1); i <= int64(len(items)); i = taken.Add(1) {
			fn(items[i-1])
		}
	}
	var wg sync.WaitGroup
	for range min(len(items), workers) - 1 {
		wg.Go(work)
	}
	work()
	wg.Wait()
}
