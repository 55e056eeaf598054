package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"sheepdog/sheep"
)

// Flush makes durable every write to vdi that has returned, staged ones included. It fails
// with sheep.ErrIO while an object of the VDI is bad, because that object may have lost
// deferred writes.
func (d *Disks) Flush(ctx context.Context, vdi sheep.VDIID) error {
	if err := d.enter(); err != nil {
		return err
	}
	defer d.leave()
	d.writesOf(vdi).flushes.Add(1)
	return d.flush(ctx, func(id sheep.ObjectID) bool { return id.VDI() == vdi })
}

// FlushAll makes durable every write that has returned. It fails with
// sheep.ErrIO while any object is bad.
func (d *Disks) FlushAll(ctx context.Context) error {
	if err := d.enter(); err != nil {
		return err
	}
	defer d.leave()
	return d.flush(ctx, anyObject)
}

// WriteThrough flushes all writes, and makes every later write a durable one. It cannot be
// undone. A node calls it when it stops, so that no answered write depends on its memory.
func (d *Disks) WriteThrough(ctx context.Context) error {
	d.through.Store(true)
	d.gate.Lock() // waits for the writes that have missed the flag
	//lint:ignore SA2001 the lock is a barrier
	d.gate.Unlock()
	return d.FlushAll(ctx)
}

// WriteOut makes the logged writes that have returned outlive the process, though not the
// machine. A node calls it before their answers leave, so many of them share one system call.
func (d *Disks) WriteOut() { d.journal.WriteOut() }

// anyObject matches all objects.
func anyObject(sheep.ObjectID) bool { return true }

// flush syncs the directly written objects that match, then commits the journal. Logged
// writes need no sync of their files, because a replay restores them. A bad object does
// not keep the others from becoming durable.
func (d *Disks) flush(ctx context.Context, match func(sheep.ObjectID) bool) error {
	t := &d.table
	var objects []*object
	var bad error
	d.resetOutdated(match)
	t.mu.Lock()
	for o := range t.direct {
		if match(o.id) {
			o.pins.Add(1)
			objects = append(objects, o)
		}
	}
	for id, replaced := range t.bad {
		if replaced == 0 && match(id) {
			bad = fmt.Errorf("flush %v: %w", id, errBad)
			break
		}
	}
	t.mu.Unlock()
	err := d.syncAll(objects, true, syncWorkers)
	return errors.Join(bad, err, cmp.Or(d.journal.Err(), d.journal.Wait(ctx, d.journal.Last())))
}

// noteDeferred makes flushLoop flush within Config.FlushAge.
func (d *Disks) noteDeferred() {
	if !d.deferred.Load() && d.deferred.CompareAndSwap(false, true) {
		d.wakeFlusher()
	}
}

func (d *Disks) wakeFlusher() { signal(d.wake) }

// flushLoop flushes deferred writes that no client flushes. It also refills the spare
// files, and syncs objects when too many files are open.
func (d *Disks) flushLoop() {
	timer := time.NewTimer(0)
	<-timer.C
	defer timer.Stop()
	refill := time.NewTicker(refillAfter)
	defer refill.Stop()
	for armed := false; ; {
		select {
		case <-d.stop:
			return
		case <-d.wake:
			if d.deferred.Load() && !armed {
				timer.Reset(d.cfg.FlushAge)
				armed = true
			}
		case <-timer.C:
			armed = false
			d.deferred.Store(false)
			if err := d.FlushAll(context.Background()); err != nil {
				d.log.Error("deferred writes could not be made durable", "err", err)
			}
		case <-refill.C:
			d.fillSpares()
			d.allowMoreFiles()
		}
		if excess, _ := d.table.excess(); excess && !d.table.evict() && d.enter() == nil {
			d.syncOld()
			d.leave()
		}
	}
}

// syncOld syncs all dirty objects, so that their files can be closed.
func (d *Disks) syncOld() {
	d.commitIfStarted() // new files get their checksums only after their records
	d.syncChecksums(anyObject)
	t := &d.table
	t.mu.Lock()
	var objects []*object
	for o := range t.dirty {
		o.pins.Add(1)
		objects = append(objects, o)
	}
	for o := range t.direct {
		if o.dirtySince == 0 {
			o.pins.Add(1)
			objects = append(objects, o)
		}
	}
	t.mu.Unlock()
	err := errors.Join(d.syncAll(objects, d.started, syncWorkers), d.syncAllNames())
	d.commitIfStarted()
	if err != nil {
		d.log.Error("objects could not be synced", "err", err)
	}
	t.evict()
}

func (d *Disks) commitIfStarted() {
	if d.started {
		_ = d.journal.Wait(context.Background(), d.journal.Last()) // the journal logs its failure
	}
}
