package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/store/drives"
	"sheepdog/sheep/store/fdcache"
	"sheepdog/sheep/store/journal"
	"sheepdog/sheep/store/objfile"
	"sheepdog/sheep/store/staging"
	"sheepdog/sheep/store/storedir"
	"sheepdog/sheep/store/work"
)

// A sync runs without the object's mutex, so writes go on meanwhile. It takes a snapshot
// of the object's counters first. If they are unchanged afterwards, the object is clean.
// Otherwise the sync counts only for the records up to the snapshot.

// checkpointRounds is the least number of steps in which a checkpoint syncs its files. Commits of
// the journal wait behind each step in the drive's queue. With few files, eight syncs at once made
// the slowest writes five times slower at the same rate.
const checkpointRounds = 32

// maxBulk is how many files share one sync of their drive. A file that is written during that
// sync needs its own after all, and commits of the journal queue behind it.
const maxBulk = 1024

// A syncer makes the files of objects durable.
type syncer struct {
	log      *slog.Logger
	dir      *storedir.Dir
	jobs     *work.Group
	journal  *journal.Journal
	drives   *drives.Set
	files    *objfile.Factory
	spills   *staging.Spills
	table    *table
	bad      *badList
	flushAge time.Duration

	checkpoints   sync.Mutex    // held for a whole checkpoint; also guards spills and the files in missedDir
	checkpointing atomic.Uint64 // the last record that a checkpoint has begun to free
	objectSyncs   atomic.Uint64 // so far
	deferred      atomic.Bool   // flushLoop has deferred writes to flush
	wake          chan struct{} // buffered; wakes flushLoop
}

// syncID makes the file of id durable. It returns a record that the caller must wait for,
// or a replay may overwrite the file.
func (sy *syncer) syncID(id sheep.ObjectID) (uint64, error) {
	if err := sy.dir.Enter(); err != nil {
		return 0, err
	}
	defer sy.dir.Leave()
	sy.resetIfOutdated(id)
	o, _ := sy.table.acquire(id)
	defer sy.release(o)
	if err := sy.syncObject(o, true); err != nil {
		return 0, err
	}
	return sy.journal.Last(), nil // not before the Synced record
}

// flushID makes the content of id durable. As in a flush, only direct writes need a sync of the file.
func (sy *syncer) flushID(ctx context.Context, id sheep.ObjectID) (err error) {
	o, _ := sy.table.acquire(id)
	sy.table.mu.Lock()
	needsSync, seq := o.direct || sy.table.outdated[id], o.touched.Load()
	sy.table.mu.Unlock()
	sy.table.release(o)
	if needsSync {
		if seq, err = sy.syncID(id); err != nil {
			return err
		}
	}
	return sy.journal.Wait(ctx, seq)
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
func (sy *syncer) syncObject(o *object, mark bool) error {
	for {
		f, snap, err := sy.snapshot(o)
		if err != nil {
			return fmt.Errorf("sync %v: %w", o.id, err)
		}
		if f == nil {
			return nil
		}
		err = sy.syncFile(f, snap.attr)
		if errors.Is(err, os.ErrClosed) {
			continue // the file was replaced or removed meanwhile
		}
		if err != nil {
			sy.bad.mark(o, f, err)
			return failure("sync", o.id, err)
		}
		if err := sy.finishDirect(o, f, snap, mark); err != nil {
			return fmt.Errorf("sync %v: %w", o.id, err)
		}
		sy.synced(o, f, snap, mark)
		sy.objectSyncs.Add(1)
		return nil
	}
}

// syncFile makes the content of f durable, with attr also the write epoch, and a strip's
// label in any case. Checksums that wait in the attribute share the sync.
func (sy *syncer) syncFile(f *objfile.File, attr bool) error {
	if f.Strip != nil {
		if err := sy.saveAttrs(f); err != nil {
			return err
		}
	} else if !attr && !f.Saved() {
		return f.DataSync()
	}
	return f.Sync()
}

// saveAttrs writes the checksums of f, and the label of a strip, for the next Sync.
func (sy *syncer) saveAttrs(f *objfile.File) error {
	if f.Strip != nil {
		if err := sy.saveLabel(f); err != nil {
			return err
		}
	}
	return sy.saveChecksums(f)
}

// snapshot returns the file of o, nil if it needs no sync, and what the sync
// will make durable. A change is applied before its record is appended.
func (sy *syncer) snapshot(o *object) (*objfile.File, snapshot, error) {
	sy.table.mu.Lock()
	defer sy.table.mu.Unlock()
	switch {
	case o.bad.Load():
		return nil, snapshot{}, errBad
	case o.dirtySince == 0 && !o.direct:
		return nil, snapshot{}, nil
	}
	return o.file, snapshot{
		upTo:    sy.journal.Last(),
		changes: o.changes,
		quiet:   o.writers.Load() == 0,
		live:    o.logged.Load() >= sy.journal.Tail(),
		attr:    o.attrDirty,
		name:    o.nameDirty && o.direct,
		direct:  o.direct,
	}, nil
}

// finishDirect follows the sync of a direct write: it syncs a new name and appends the
// Synced record.
func (sy *syncer) finishDirect(o *object, f *objfile.File, snap snapshot, mark bool) error {
	if snap.name {
		if err := cmp.Or(sy.drives.SyncNames(), f.Drive.Tripped()); err != nil {
			return err
		}
	}
	if !mark || !snap.direct || !snap.live {
		return nil
	}
	_, err := sy.logSynced(o, snap.upTo)
	return err
}

// synced records a successful sync of f. The object stays dirty if it has changed since
// snap.
func (sy *syncer) synced(o *object, f *objfile.File, snap snapshot, mark bool) {
	t := sy.table
	t.mu.Lock()
	defer t.mu.Unlock()
	if o.file != f {
		return
	}
	if snap.attr { // as with every new file
		sy.drives.Catalog.MarkDurable(o.id)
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

// syncAll calls syncObject for pinned objects, and releases them.
func (sy *syncer) syncAll(objects []*object, mark bool, workers int) error {
	var mu sync.Mutex
	var errs []error
	slices.SortFunc(objects, func(a, b *object) int { return cmp.Compare(a.id, b.id) }) // neighbours are often close on the drive
	for some := range slices.Chunk(objects, maxBulk) {
		sy.syncInBulk(some)
		work.EachWith(workers, some, func(o *object) {
			defer sy.table.release(o)
			if err := sy.syncObject(o, mark); err != nil {
				mu.Lock()
				defer mu.Unlock()
				errs = append(errs, err)
			}
		})
	}
	return errors.Join(errs...)
}

// syncInBulk spares many pinned objects the cost of their own syncs, if their drives can do
// that. These syncs must still follow, and they report the failures.
func (sy *syncer) syncInBulk(objects []*object) {
	if len(objects) < fdcache.MinSyncAll {
		return
	}
	for _, o := range objects {
		if f, _, _ := sy.snapshot(o); f != nil {
			_ = f.Overlay.WriteOut()
		}
	}
	work.Each(sy.drives.Working(), func(d *drives.Drive) { _ = d.FS.SyncAll(math.MaxInt64) })
}

// saveLabel brings the attribute of a strip up to date. The next Sync makes it durable.
func (sy *syncer) saveLabel(f *objfile.File) error {
	return f.Strip.SaveLabel(func(label sheep.StripLabel, applied bool) error {
		if applied { // a replay repairs neither data nor checksums of these writes
			if err := errors.Join(sy.saveChecksums(f), f.Sync()); err != nil {
				return err
			}
		}
		return f.Drive.Spares.RetryIfFull(func() error { return sy.files.WriteLabel(f, label, f.Strip.Serial()) })
	})
}

// syncAllNames is SyncCatalog that also clears nameDirty, so that the files may be closed.
func (sy *syncer) syncAllNames() error {
	t := sy.table
	files := make(map[*object]*objfile.File)
	t.mu.Lock()
	for _, o := range t.objects {
		if o.nameDirty {
			files[o] = o.file
		}
	}
	t.mu.Unlock()
	if err := sy.drives.SyncCatalog(); err != nil {
		return err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for o, f := range files {
		if o.file == f {
			o.nameDirty = false
		}
	}
	return nil
}
