package store

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/store/backing"
	"sheepdog/sheep/store/journal"
	"sheepdog/sheep/store/vfs"
)

// A lazy clone is answered as soon as its Clone record is durable. That record names the source
// and has the client's data, so a replay can make the file again. The file reads from its source
// meanwhile (package backing).
//
// The store finishes the clone soon after: it copies the rest, syncs the file, and retires the
// record. Until then the source must not change, and neither file may go or move. So such a
// call finishes the clone first.
//
// Damage in the source shows only after the answer, and makes the clone bad. So an object
// with a single copy is never cloned lazily. A crash before the record may leave a file with
// holes; that creation had no answer, so no map names it.

// finishAfter is how long the first of some lazy clones waits. The rest of a burst then does
// not compete with the copying.
const finishAfter = 250 * time.Millisecond

// A lazyClone is an object that depends on its source. Both are pinned.
type lazyClone struct {
	clone, source *object
	finish        func() error // runs once; later callers wait for its result
}

// lazyClones lists the unfinished clones.
type lazyClones struct {
	wake  chan struct{} // buffered; wakes cloneLoop
	bytes atomic.Int64  // their sizes, from admitLazy on

	mu  sync.Mutex
	all []*lazyClone // guarded by mu; the oldest first
}

// find returns the oldest clone that matches, or nil.
func (l *lazyClones) find(match func(*lazyClone) bool) *lazyClone {
	if l.bytes.Load() == 0 {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if i := slices.IndexFunc(l.all, match); i >= 0 {
		return l.all[i]
	}
	return nil
}

func (l *lazyClones) add(c *lazyClone) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.all = append(l.all, c)
	signal(l.wake)
}

func (l *lazyClones) remove(c *lazyClone) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.all = slices.DeleteFunc(l.all, func(other *lazyClone) bool { return other == c })
}

// isLazy reports whether o is an unfinished clone.
func (d *Disks) isLazy(o *object) bool {
	return d.clones.find(func(c *lazyClone) bool { return c.clone == o }) != nil
}

// admitLazy reports whether a clone of from may be lazy; the caller must then call cloneLazily.
// A replay must find the source's content, and space for all lazy clones. Together they are no
// larger than the journal, for which the disk has spare files.
func (d *Disks) admitLazy(from *object, w *sheep.Write) bool {
	d.table.mu.Lock()
	_, wasBad := d.table.bad[from.id] // and is so again after a crash
	replayable := !wasBad && !from.direct && w.Zero == 0 && len(w.Data) <= journal.MaxData
	d.table.mu.Unlock()
	limit := int64(d.cfg.Segments) * d.cfg.SegmentSize
	if c, err := d.capacity(from.file.disk.fs); !replayable || err != nil || c.leaves(c.NearFull, uint64(limit)) != nil {
		return false
	}
	if d.clones.bytes.Add(int64(from.size)) > limit {
		d.clones.bytes.Add(-int64(from.size))
		return false
	}
	return true
}

// cloneLazily makes o a lazy clone of from. The caller holds both mutexes.
func (d *Disks) cloneLazily(o *object, c Copy, from *object, w *sheep.Write) (commit Commit, err error) {
	f, temp, err := d.makeLazyFile(c, from, w)
	if err == nil {
		r := journal.Record{Kind: journal.Clone, ID: c.ID, Epoch: c.Epoch, Off: w.Off, Arg: uint64(from.id), Data: w.Data}
		commit, err = d.publishUnsynced(o, c, f, temp, &r)
	}
	if o.file == nil { // a published file needs its source even after an error
		d.clones.bytes.Add(-int64(c.Size))
		return Commit{}, err
	}
	lazy := new(lazyClone)
	lazy.clone, _ = d.table.acquire(o.id)
	lazy.source, _ = d.table.acquire(from.id)
	lazy.finish = sync.OnceValue(func() error {
		if err := d.retireClone(o, commit.seq); err != nil {
			return err // the journal has failed, and the next start needs the source
		}
		d.clones.remove(lazy)
		d.clones.bytes.Add(-int64(c.Size))
		d.table.release(o)
		d.table.release(from)
		return nil
	})
	d.clones.add(lazy)
	return commit, err
}

// makeLazyFile is makeClone on the disk of from, without copying.
func (d *Disks) makeLazyFile(c Copy, from *object, w *sheep.Write) (*objectFile, string, error) {
	return d.makeClone(from.file.disk, c, w, func(f *objectFile, temp string) error {
		if err := d.reflink(f, temp, from); !errors.Is(err, errors.ErrUnsupported) {
			return err
		}
		backed, err := backing.New(f.overlay.File, int64(c.Size), from.file.File)
		if err == nil {
			f.overlay.File = backed
			f.CopySums(from.file.File)
		}
		return err
	})
}

// retireClone makes o independent of its source and of the Clone record seq, or else bad. It
// takes no object's mutex. The error is that of a failed journal.
func (d *Disks) retireClone(o *object, seq uint64) error {
	if d.syncObject(o, false) != nil {
		d.unreadable.add(o.id)
	}
	if err := d.syncNames(); err != nil {
		return err
	}
	synced, err := d.logSynced(o, seq)
	if err != nil {
		return err
	}
	return d.journal.Wait(context.Background(), synced)
}

// finishClones precedes a change of o, whose mutex the caller holds. It finishes the lazy clones
// of o, and o itself if its file is about to go.
func (d *Disks) finishClones(o *object, fileGoes bool) error {
	for {
		c := d.clones.find(func(c *lazyClone) bool { return c.source == o || fileGoes && c.clone == o })
		if c == nil {
			return nil
		}
		if err := c.finish(); err != nil {
			return err
		}
	}
}

// cloneLoop finishes the lazy clones, one at a time.
func (d *Disks) cloneLoop() {
	for {
		select {
		case <-d.stop:
			return
		case <-d.clones.wake:
		}
		for wait := finishAfter; d.pause(wait) && d.finishOldest(); wait = 0 {
		}
	}
}

// finishOldest reports whether it has finished a lazy clone.
func (d *Disks) finishOldest() bool {
	if d.enter() != nil {
		return false
	}
	defer d.leave()
	c := d.clones.find(func(*lazyClone) bool { return true })
	return c != nil && c.finish() == nil
}

// redoClone replays a Clone record. The error is errDisk if the source cannot be read.
func (d *Disks) redoClone(o *object, r *journal.Record) error {
	from, _ := d.table.acquire(sheep.ObjectID(r.Arg)) // nothing else runs, so it needs no lock
	defer d.table.release(from)
	k, _ := d.locate(from.id)
	err := k.spares.retryIfFull(func() error { return d.redoCloneOf(from, o, r) })
	if err != nil && !vfs.IsFull(err) && !isShort(err) {
		d.log.Error("an object cannot be copied from its source, and must be recovered from other copies", "oid", o.id, "source", from.id, "err", err)
		return diskFault(err)
	}
	return err
}

func (d *Disks) redoCloneOf(from, o *object, r *journal.Record) error {
	if _, err := d.openWhole(from); err != nil {
		return err
	}
	c, w := Copy{ID: o.id, Size: from.size, Epoch: r.Epoch}, &sheep.Write{Off: r.Off, Data: r.Data}
	if err := checkRange(w, c.Size); err != nil {
		return err
	}
	f, temp, err := d.makeLazyFile(c, from, w)
	if err != nil {
		return err
	}
	if err := f.Sync(); err != nil {
		return d.abandon(f, temp, err)
	}
	if k, _ := d.locate(o.id); k != f.disk || d.partOf(o.id) != wholeCopy { // the replay has skipped a removal
		if err := d.redoRemove(o); err != nil {
			return d.abandon(f, temp, err)
		}
	}
	return d.republish(o, c, f, temp)
}
