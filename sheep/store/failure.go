package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/store/vfs"
)

// A store with several disks outlives the failure of all but one. The objects of a failed
// disk are lost: they stay in the catalog and answer sheep.ErrIO, until recovery replaces
// them on another disk. So the node never reports a lost object as absent.
//
// The disk may return. Those of its files count again that the catalog still names, except
// the files that have missed a change. These are on the list of bad objects, and the store keeps
// their records (missed.go). A whole copy that lacks only its checksums goes into the disk's
// backlog instead (absent.go).

// A disk fails when Config.DiskErrors of its files have had I/O errors within errorWindow.
const (
	defaultDiskErrors = 8
	errorWindow       = time.Hour
)

var (
	// errDisk marks the faults of one disk that the store outlives.
	errDisk      = fmt.Errorf("%w: fault of a disk", sheep.ErrIO)
	errNoDisk    = fmt.Errorf("%w: no disk of this node works", sheep.ErrIO)
	errUnplugged = errors.New("the disk was unplugged")
)

// diskFault hides the identity of cause, so that no caller takes it for a missing object.
func diskFault(cause error) error {
	if errors.Is(cause, errDisk) {
		return cause
	}
	return fmt.Errorf("%w: %v", errDisk, cause)
}

// A breaker counts the errors of a disk. It implements vfs.Breaker.
type breaker struct {
	limit    int             // set once, like the next two
	isolated func() bool     // whether the store can outlive the disk
	wake     chan<- struct{} // told when the disk fails

	failure atomic.Pointer[error] // never cleared: a disk that returns gets a new breaker

	counting sync.Mutex
	faults   map[string]time.Time // guarded by counting; the last error of each file
}

func (b *breaker) works() bool { return b.failure.Load() == nil }

// Tripped implements vfs.Breaker.
func (b *breaker) Tripped() error {
	if err := b.failure.Load(); err != nil {
		return *err
	}
	return nil
}

// Observe implements vfs.Breaker. It counts files, so one bad sector never fails a disk.
func (b *breaker) Observe(name string, err error) error {
	if !b.isolated() || vfs.IsFull(err) || isShort(err) ||
		sheep.IsAny(err, io.EOF, os.ErrNotExist, os.ErrClosed, vfs.ErrLocked, errors.ErrUnsupported, syscall.E2BIG, syscall.ERANGE) {
		return cmp.Or(b.Tripped(), err)
	}
	b.counting.Lock()
	defer b.counting.Unlock()
	if b.faults == nil {
		b.faults = make(map[string]time.Time)
	}
	maps.DeleteFunc(b.faults, func(_ string, at time.Time) bool { return time.Since(at) > errorWindow })
	if b.faults[name] = time.Now(); len(b.faults) >= b.limit {
		b.trip(fmt.Errorf("%d files have had errors, the last: %w", len(b.faults), err))
	}
	return diskFault(err)
}

// trip fails the disk. It takes no lock and does not wait.
func (b *breaker) trip(cause error) {
	if b.failure.CompareAndSwap(nil, new(diskFault(cause))) {
		signal(b.wake)
	}
}

// notMissing turns a missing directory into sheep.ErrIO, and fails one of several disks.
// Callers would otherwise take it for a missing object.
func (b *breaker) notMissing(err error) error {
	switch {
	case !isMissing(err):
		return err
	case b.isolated():
		b.trip(err)
		return b.Tripped()
	}
	return fmt.Errorf("%w: %v", sheep.ErrIO, err)
}

// giveUp fails k unless err is nil. It returns err only if the store cannot outlive k.
func (d *Disks) giveUp(k *disk, err error) error {
	if err == nil || !d.several.Load() {
		return err
	}
	k.trip(err)
	return nil
}

// recordFailures makes new failures of disks durable. It precedes every write of the
// catalog and the end of every checkpoint.
func (d *Disks) recordFailures() error {
	failed := d.membersWhere(func(k *disk) bool { return !k.works() && !k.retired.Load() })
	if len(d.working()) == 0 { // the journal keeps its records for the disk that returns
		return errors.Join(errNoDisk, d.members()[0].Tripped())
	}
	for _, k := range failed {
		d.logFailure(k)
		b := make(backlog)
		d.table.eachOpenOn(k, func(o *object) {
			if o.lostWithDisk() {
				d.table.condemnLocked(o.id, 0)
			} else if o.checksumsDirty() {
				b[o.id] = 0
			}
		})
		if err := d.addToBacklog(k.number, b); err != nil {
			return err
		}
		k.retired.Store(true)
	}
	if err := d.saveCondemned(); err != nil {
		return err
	}
	if len(failed) == 0 {
		return nil
	}
	return d.saveDiskList()
}

// lostWithDisk reports whether the open file of o cannot count again when its failed disk
// returns. The caller holds the table's mutex.
func (o *object) lostWithDisk() bool {
	return o.contentUnsynced() || o.file.strip != nil && o.checksumsDirty()
}

func (d *Disks) logFailure(k *disk) {
	d.log.Error("a disk has failed, and this node fetches its objects anew: repair it and run dog node md plug, or run dog node md unplug",
		"disk", k.path, "err", k.problem())
}

// problem tells the operator why k has failed, or cannot be drained. It is empty otherwise.
func (k *disk) problem() string {
	if err := cmp.Or(k.failure.Load(), k.stuck.Load()); err != nil {
		return strings.Replace((*err).Error(), errDisk.Error()+": ", "", 1)
	}
	return ""
}

// eachOpenOn calls fn, under mu, with the objects that have an open file on k.
func (t *table) eachOpenOn(k *disk, fn func(*object)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, o := range t.objects {
		if o.file != nil && o.file.disk == k {
			fn(o)
		}
	}
}

// failureLoop calls releaseFailed after each failure of a disk.
func (d *Disks) failureLoop() {
	for {
		select {
		case <-d.stop:
			return
		case <-d.failures:
		}
		d.changing.Lock()
		_ = d.releaseFailed() // Health reports a failed store
		d.changing.Unlock()
	}
}

// releaseFailed closes the failed disks, and hands their objects to recovery. The caller
// holds d.changing.
func (d *Disks) releaseFailed() error {
	if err := d.enter(); err != nil {
		return err
	}
	defer d.leave()
	for _, k := range d.membersWhere(func(k *disk) bool { return !k.works() }) {
		if err := d.syncNames(); err != nil {
			return err
		}
		var open []sheep.ObjectID
		d.table.eachOpenOn(k, func(o *object) { open = append(open, o.id) })
		for _, id := range open {
			d.closeLost(id, k)
		}
		d.trash.forgetDisk(k)
		k.close()
		d.unreadable.add(d.objectsOn(k)...)
	}
	return nil
}

// closeLost closes the file of an object if it is on the failed disk k.
func (d *Disks) closeLost(id sheep.ObjectID, k *disk) {
	t := &d.table
	o, _ := t.acquire(id)
	defer t.release(o)
	o.mu.Lock()
	defer o.mu.Unlock()
	f := o.file
	if f == nil || f.disk != k {
		return
	}
	t.mu.Lock()
	if o.lostWithDisk() {
		t.condemnLocked(id, 0)
	}
	t.setFile(o, nil)
	t.mu.Unlock()
	if o.bad.Load() {
		d.staging.drop(f.strip)
	}
	_ = f.Close() // the disk has failed already
}

// An idQueue passes objects to one consumer.
type idQueue struct {
	ready chan struct{} // buffered

	mu  sync.Mutex
	ids []sheep.ObjectID // guarded by mu
}

func (q *idQueue) add(ids ...sheep.ObjectID) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.ids = append(q.ids, ids...); len(q.ids) > 0 {
		signal(q.ready)
	}
}

// NextUnreadable waits until the store has found objects that it cannot read, such as those
// of a failed disk. It returns them for recovery to replace, and again when the disk is
// plugged. The error is the cause of ctx.
func (d *Disks) NextUnreadable(ctx context.Context) (ids []sheep.ObjectID, err error) {
	q := &d.unreadable
	select {
	case <-q.ready:
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	ids, q.ids = q.ids, nil
	return ids, nil
}
