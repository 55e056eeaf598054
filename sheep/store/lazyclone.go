package store

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"sheepdog/sheep/base/wait"
	"sheepdog/sheep/store/drives"
	"sheepdog/sheep/store/journal"
	"sheepdog/sheep/store/storedir"
	"sheepdog/sheep/store/work"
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
	dir     *storedir.Dir
	jobs    *work.Group
	journal *journal.Journal
	drives  *drives.Set
	bad     *badList
	syncer  *syncer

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
	wait.Signal(l.wake)
}

func (l *lazyClones) remove(c *lazyClone) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.all = slices.DeleteFunc(l.all, func(other *lazyClone) bool { return other == c })
}

// has reports whether o is an unfinished clone.
func (l *lazyClones) has(o *object) bool {
	return l.find(func(c *lazyClone) bool { return c.clone == o }) != nil
}

// retire makes o independent of its source and of the Clone record seq, or else bad. It
// takes no object's mutex. The error is that of a failed journal.
func (l *lazyClones) retire(o *object, seq uint64) error {
	if l.syncer.syncObject(o, false) != nil {
		l.bad.unreadable.add(o.id)
	}
	if err := l.drives.SyncNames(); err != nil {
		return err
	}
	synced, err := l.syncer.logSynced(o, seq)
	if err != nil {
		return err
	}
	return l.journal.Wait(context.Background(), synced)
}

// finish precedes a change of o, whose mutex the caller holds. It finishes the lazy clones
// of o, and o itself if its file is about to go.
func (l *lazyClones) finish(o *object, fileGoes bool) error {
	for {
		c := l.find(func(c *lazyClone) bool { return c.source == o || fileGoes && c.clone == o })
		if c == nil {
			return nil
		}
		if err := c.finish(); err != nil {
			return err
		}
	}
}

// run finishes the lazy clones, one at a time.
func (l *lazyClones) run() {
	for {
		select {
		case <-l.jobs.Stopping():
			return
		case <-l.wake:
		}
		for wait := finishAfter; l.jobs.Pause(wait) && l.finishOldest(); wait = 0 {
		}
	}
}

// finishOldest reports whether it has finished a lazy clone.
func (l *lazyClones) finishOldest() bool {
	if l.dir.Enter() != nil {
		return false
	}
	defer l.dir.Leave()
	c := l.find(func(*lazyClone) bool { return true })
	return c != nil && c.finish() == nil
}
