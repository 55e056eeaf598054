package store

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"

	"sheepdog/sheep"
	"sheepdog/sheep/store/drives"
	"sheepdog/sheep/store/journal"
	"sheepdog/sheep/store/objfile"
	"sheepdog/sheep/store/staging"
	"sheepdog/sheep/store/storedir"
	"sheepdog/sheep/store/vfs"
)

// errInDoubt means that only an operator may decide to use a copy.
var errInDoubt = fmt.Errorf("%w: the file may lack a write that the journal does not have", sheep.ErrIO)

// A repairer makes bad and damaged copies good again, where no other node can replace them.
type repairer struct {
	log      *slog.Logger
	dir      *storedir.Dir
	journal  *journal.Journal
	drives   *drives.Set
	files    *objfile.Factory
	staging  *staging.Area
	spills   *staging.Spills
	table    *table
	bad      *badList
	syncer   *syncer
	lazy     *lazyClones
	objects  *objects
	reader   *reader
	replayer *replayer
}

// Reinstate durably makes a bad object good again, by writing into its file what it has missed.
// The error is sheep.ErrIO if its drive has failed, or if the file may lack a write that has no
// record. Reinstate does nothing for a good object.
//
// It holds up all other calls. Recovery uses it for a copy that no other node can replace.
func (re *repairer) Reinstate(id sheep.ObjectID) error {
	if err := re.reinstate(id, false); err != nil {
		return fmt.Errorf("reinstate %v: %w", id, err)
	}
	return nil
}

// reinstate implements Reinstate. With salvage it accepts a file that is in doubt.
func (re *repairer) reinstate(id sheep.ObjectID, salvage bool) error {
	switch d, _ := re.drives.Locate(id); {
	case !re.table.isBad(id):
		return nil
	case !d.Works() && re.drives.Has(id): // else a record may make the file
		return drives.Fault(d.Tripped())
	case !salvage && re.table.missedBy(id).Doubt != 0:
		return errInDoubt
	}
	return re.dir.Exclusively(func() error {
		if !re.table.isBad(id) {
			return nil
		}
		records, err := re.missedRecords(id, salvage)
		if err != nil {
			return err
		}
		o, _ := re.table.acquire(id)
		defer re.table.release(o)
		if err := re.lazy.finish(o, true); err != nil {
			return err
		}
		re.beginReinstating(o)
		err = re.redoMissed(o, records, salvage)
		if err == nil {
			err = re.commitReinstated(o)
		}
		if err := re.endReinstating(o, err); err != nil {
			return drives.Fault(err)
		}
		re.log.Warn("a bad copy is in use again, with the writes that the journal had for it", "oid", id, "records", len(records))
		return nil
	})
}

// missedRecords returns the records that belong into the file of a bad object. The caller holds
// the gate for writing.
func (re *repairer) missedRecords(id sheep.ObjectID, salvage bool) ([]journal.Record, error) {
	last := re.journal.Last()
	if err := re.journal.Wait(context.Background(), last); err != nil {
		return nil, err
	}
	re.syncer.checkpoints.Lock()
	defer re.syncer.checkpoints.Unlock()
	if err := re.journal.OrFail(re.bad.keepMissed(last)); err != nil {
		return nil, err
	}
	m, err := re.missedByFile(id)
	if err != nil {
		return nil, err
	}
	records, err := re.bad.readMissed(m.Extents)
	if !salvage && (err != nil || m.Doubt != 0) {
		return nil, errors.Join(errInDoubt, err)
	}
	return records, nil
}

// missedByFile is missedBy, unless another file has replaced the one that has missed the writes.
func (re *repairer) missedByFile(id sheep.ObjectID) (missedWrites, error) {
	m := re.table.missedBy(id)
	d, name := re.drives.Locate(id)
	f, err := d.FS.Open(name, 0)
	if err != nil {
		return m, vfs.IgnoreMissing(err) // a record may make the file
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
func (re *repairer) beginReinstating(o *object) {
	t := re.table
	o.mu.Lock()
	defer o.mu.Unlock()
	re.staging.DropObject(o.id)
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
func (re *repairer) redoMissed(o *object, records []journal.Record, salvage bool) error {
	d, _ := re.drives.Locate(o.id)
	if err := vfs.IgnoreMissing(re.files.CatchUp(d, o.id, re.drives.PartOf(o.id), 0)); err != nil {
		return err
	}
	var h horizon
	for i := range records {
		h = h.with(&records[i])
	}
	pieces := make(staging.Assembly)
	for _, r := range records {
		switch r.Kind {
		case journal.Remove, journal.Sealed: // the object was made again
			continue
		case journal.Apply:
			r.Seq = math.MaxUint64 // a checkpoint has freed the record, and this one stays
		}
		err := d.Spares.RetryIfFull(func() error { return re.replayer.redoOn(o, &r, h, pieces) })
		if err != nil && (!salvage || r.Kind != journal.Clone) {
			return err
		}
	}
	return nil
}

// commitReinstated makes the file of o and its staged writes durable, and retires its records.
// The object enters the intent log, because its copies may differ by writes without an answer.
func (re *repairer) commitReinstated(o *object) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	f, err := re.objects.open(o)
	if err != nil {
		return err
	}
	if err := cmp.Or(re.syncer.syncObject(o, false), re.drives.SyncNames(), f.Drive.Tripped()); err != nil {
		return err
	}
	re.syncer.checkpoints.Lock()
	err = re.journal.OrFail(re.spills.Spill(0))
	re.syncer.checkpoints.Unlock()
	if err != nil {
		return err
	}
	if _, err := re.syncer.logSynced(o, re.journal.Last()); err != nil {
		return err
	}
	re.table.begin(o, false)
	c, err := re.objects.record(o, &journal.Record{Kind: journal.Touched, ID: o.id, Epoch: o.epoch}, true, false, true)
	if err != nil {
		return err
	}
	return re.journal.Wait(context.Background(), c.seq)
}

// endReinstating takes o off the list. After an error it leaves o as bad as it was.
func (re *repairer) endReinstating(o *object, err error) error {
	t := re.table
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
		re.staging.DropObject(o.id)
	}
	return cmp.Or(err, re.journal.OrFail(re.bad.save()))
}
