package store

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"

	"sheepdog/sheep"
	"sheepdog/sheep/store/journal"
)

// errInDoubt means that only an operator may decide to use a copy.
var errInDoubt = fmt.Errorf("%w: the file may lack a write that the journal does not have", sheep.ErrIO)

// Reinstate durably makes a bad object good again, by writing into its file what it has missed.
// The error is sheep.ErrIO if its disk has failed, or if the file may lack a write that has no
// record. Reinstate does nothing for a good object.
//
// It holds up all other calls. Recovery uses it for a copy that no other node can replace.
func (d *Disks) Reinstate(id sheep.ObjectID) error {
	if err := d.reinstate(id, false); err != nil {
		return fmt.Errorf("reinstate %v: %w", id, err)
	}
	return nil
}

// reinstate implements Reinstate. With salvage it accepts a file that is in doubt.
func (d *Disks) reinstate(id sheep.ObjectID, salvage bool) error {
	switch k, _ := d.locate(id); {
	case !d.Bad(id):
		return nil
	case !k.works():
		return diskFault(k.Tripped())
	case !salvage && d.table.missedBy(id).Doubt != 0:
		return errInDoubt
	}
	return d.exclusively(func() error {
		if !d.Bad(id) {
			return nil
		}
		records, err := d.missedRecords(id, salvage)
		if err != nil {
			return err
		}
		o, _ := d.table.acquire(id)
		defer d.table.release(o)
		if err := d.finishClones(o, true); err != nil {
			return err
		}
		d.beginReinstating(o)
		err = d.redoMissed(o, records, salvage)
		if err == nil {
			err = d.commitReinstated(o)
		}
		if err := d.endReinstating(o, err); err != nil {
			return diskFault(err)
		}
		d.log.Warn("a bad copy is in use again, with the writes that the journal had for it", "oid", id, "records", len(records))
		return nil
	})
}

// missedRecords returns the records that belong into the file of a bad object. The caller holds
// the gate for writing.
func (d *Disks) missedRecords(id sheep.ObjectID, salvage bool) ([]journal.Record, error) {
	last := d.journal.Last()
	if err := d.journal.Wait(context.Background(), last); err != nil {
		return nil, err
	}
	d.spills.mu.Lock()
	defer d.spills.mu.Unlock()
	if err := d.orFail(d.keepMissed(last)); err != nil {
		return nil, err
	}
	m, err := d.missedByFile(id)
	if err != nil {
		return nil, err
	}
	records, err := d.readMissed(m.Extents)
	if !salvage && (err != nil || m.Doubt != 0) {
		return nil, errors.Join(errInDoubt, err)
	}
	return records, nil
}

// missedByFile is missedBy, unless another file has replaced the one that has missed the writes.
func (d *Disks) missedByFile(id sheep.ObjectID) (missedWrites, error) {
	m := d.table.missedBy(id)
	k, name := d.locate(id)
	f, err := k.fs.Open(name, 0)
	if err != nil {
		return m, ignoreMissing(err) // a record may make the file
	}
	defer f.Close()
	replaces, err := f.Attr(replacementAttr)
	if bytes.Equal(replaces, m.mark()) {
		m = missedWrites{Doubt: allChunks}
	}
	return m, err
}

// beginReinstating closes the file of o, and lets the replay's functions use the object. It stays
// on the list.
func (d *Disks) beginReinstating(o *object) {
	t := &d.table
	o.mu.Lock()
	defer o.mu.Unlock()
	d.staging.drop(d.staging.of(o.id))
	t.mu.Lock()
	old := o.file
	t.setFile(o, nil)
	t.bad[o.id] = math.MaxUint64
	o.bad.Store(false)
	if t.missed[o.id] == nil {
		t.missed[o.id] = &missedWrites{Doubt: allChunks}
	}
	t.missed[o.id].applying = true
	t.mu.Unlock()
	if old != nil {
		_ = old.Close() // the records have what its overlay held
	}
}

// redoMissed replays records into the file of o. With salvage it does without the source of a
// lazy clone.
func (d *Disks) redoMissed(o *object, records []journal.Record, salvage bool) error {
	k, _ := d.locate(o.id)
	if err := ignoreMissing(d.catchUp(k, o.id, d.partOf(o.id), 0)); err != nil {
		return err
	}
	var h horizon
	for i := range records {
		h = h.with(&records[i])
	}
	pieces := make(assembly)
	for _, r := range records {
		switch r.Kind {
		case journal.Remove, journal.Sealed: // the object was made again
			continue
		case journal.Apply:
			r.Seq = math.MaxUint64 // a checkpoint has freed the record, and this one stays
		}
		err := k.spares.retryIfFull(func() error { return d.redoOn(o, &r, h, pieces) })
		if err != nil && (!salvage || r.Kind != journal.Clone) {
			return err
		}
	}
	return nil
}

// commitReinstated makes the file of o and its staged writes durable, and retires its records.
// The object enters the intent log, because its copies may differ by writes without an answer.
func (d *Disks) commitReinstated(o *object) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	f, err := d.openObject(o)
	if err != nil {
		return err
	}
	if err := cmp.Or(d.syncObject(o, false), d.syncNames(), f.disk.Tripped()); err != nil {
		return err
	}
	d.spills.mu.Lock()
	err = d.orFail(d.spill(0))
	d.spills.mu.Unlock()
	if err != nil {
		return err
	}
	if _, err := d.logSynced(o, d.journal.Last()); err != nil {
		return err
	}
	d.table.begin(o, false)
	c, err := d.record(o, &journal.Record{Kind: journal.Touched, ID: o.id, Epoch: o.epoch}, true, false, true)
	if err != nil {
		return err
	}
	return d.journal.Wait(context.Background(), c.seq)
}

// endReinstating takes o off the list. After an error it leaves o as bad as it was.
func (d *Disks) endReinstating(o *object, err error) error {
	t := &d.table
	t.mu.Lock()
	if o.bad.Load() {
		err = cmp.Or(err, errBad)
	}
	if err != nil {
		t.condemnLocked(o.id, 0)
		t.missed[o.id].applying = false
	} else {
		t.unlist(o.id)
	}
	t.mu.Unlock()
	if err != nil {
		d.staging.drop(d.staging.of(o.id))
	}
	return cmp.Or(err, d.orFail(d.saveBad()))
}
