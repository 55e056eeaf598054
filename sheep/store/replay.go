package store

import (
	"errors"
	"fmt"

	"sheepdog/sheep"
	"sheepdog/sheep/store/journal"
	"sheepdog/sheep/store/vfs"
)

// After a crash a file may have any subset of the writes since its last sync. The replay
// repeats the journal's records in order. That is harmless for a write that the file has
// already, and so a crash during the replay is harmless too.
//
// But the journal lacks the data of direct writes and of installed files. An older record
// must not overwrite that data. So the store logs a Synced record for the object, and the
// replay skips the records that it covers.

// A horizon sums up the records of one object for the replay.
type horizon struct {
	synced uint64 // the file has the records up to this one
	reset  uint64 // this record makes or removes the object, so earlier ones do not matter

	written  uint64 // the last record with content of a whole copy
	unsealed bool   // the object has been in the intent log since its last seal

	touched uint64      // the last Touched record
	epoch   sheep.Epoch // of that record
}

func (h horizon) with(r *journal.Record) horizon {
	switch r.Kind {
	case journal.Synced:
		h.synced = max(h.synced, r.Arg)
	case journal.Sealed:
		h.unsealed = false
	case journal.Create, journal.Clone, journal.Remove:
		h.reset, h.written, h.unsealed = r.Seq, r.Seq, true
	case journal.Write, journal.Zero:
		h.written, h.unsealed = r.Seq, true
	case journal.Touched:
		h.touched, h.epoch, h.unsealed = r.Seq, r.Epoch, true
	default:
		h.unsealed = true
	}
	return h
}

// touchedEpoch returns the write epoch of the last Touched record, or 0 if the replay skips it.
func (h horizon) touchedEpoch() sheep.Epoch {
	if h.touched <= max(h.synced, h.reset) {
		return 0
	}
	return h.epoch
}

// scanJournal returns the horizons, the last Void record, and the number of records.
func (d *Disks) scanJournal() (horizons map[sheep.ObjectID]horizon, void uint64, records int, err error) {
	horizons = make(map[sheep.ObjectID]horizon)
	err = d.journal.Replay(func(r journal.Record) error {
		records++
		switch r.Kind {
		case journal.Void:
			void = r.Seq
			clear(horizons)
		case journal.Intents:
			for id := range r.IntentIDs {
				horizons[id] = horizons[id].with(&r)
			}
		default:
			horizons[r.ID] = horizons[r.ID].with(&r)
		}
		return nil
	})
	return horizons, void, records, err
}

// replay applies the journal to the objects and makes them durable. It reads the journal
// twice, because later records decide whether an earlier one still counts.
func (d *Disks) replay() error {
	horizons, void, records, err := d.scanJournal()
	if err != nil || records == 0 {
		return err
	}
	d.noteOutdated(horizons)
	pieces := make(assembly)
	err = d.journal.Replay(func(r journal.Record) error {
		if r.Seq < void || r.Kind == journal.Void || r.Kind == journal.Sealed {
			return nil
		}
		d.table.redoRemoval(&r)
		d.catalog.Raise(r.ID, r.Epoch)
		k, _ := d.locate(r.ID)
		if err := k.spares.retryIfFull(func() error { return d.redo(&r, horizons[r.ID], pieces) }); errors.Is(err, errDisk) {
			return d.missRecord(&r)
		} else if err != nil {
			return fmt.Errorf("replay record %d, %v of %v: %w", r.Seq, r.Kind, r.ID, err)
		}
		return nil
	})
	if err == nil {
		err = d.saveBacklogs(horizons)
	}
	if err != nil {
		return err
	}
	d.log.Info("the journal was replayed", "records", records)
	return d.checkpoint(^uint64(0))
}

// redo applies one record, unless it must be skipped.
func (d *Disks) redo(r *journal.Record, h horizon, pieces assembly) error {
	t := &d.table
	t.mu.Lock()
	if r.Kind == journal.Intents {
		for id := range r.IntentIDs {
			t.touch(id)
		}
	} else if r.Kind != journal.Synced && r.Kind != journal.Apply {
		t.touch(r.ID)
	}
	replaced, listed := t.bad[r.ID]
	bad := listed && replaced == 0 && !t.supersedesMissed(r)
	t.mu.Unlock()
	if r.Kind == journal.Intents || bad && r.Kind != journal.Remove { // only a removal helps a bad object
		return nil
	}
	o, _ := t.acquire(r.ID)
	defer d.release(o)
	return d.redoOn(o, r, h, pieces)
}

// redoOn applies a record to o, unless a later one makes it void.
func (d *Disks) redoOn(o *object, r *journal.Record, h horizon, pieces assembly) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	if r.Kind.OfStrip() {
		return d.redoStrip(o, r, pieces, origin{})
	}
	if r.Kind == journal.Synced || r.Seq <= h.synced || r.Seq < h.reset {
		return nil
	}
	switch r.Kind {
	case journal.Create:
		return d.redoCreate(o, r)
	case journal.Clone:
		return d.redoClone(o, r)
	case journal.Remove:
		return d.redoRemove(o)
	}
	return d.redoWrite(o, r)
}

func (d *Disks) redoCreate(o *object, r *journal.Record) error {
	if r.Arg == 0 || r.Arg > 1<<32-1 || uint64(r.Off)+uint64(len(r.Data)) > r.Arg {
		return fmt.Errorf("%w: %d bytes at %d of %d", journal.ErrMalformed, len(r.Data), r.Off, r.Arg)
	}
	if d.partOf(o.id) != wholeCopy { // the replay has skipped the strip's removal
		if err := d.redoRemove(o); err != nil {
			return err
		}
	}
	if k, _ := d.locate(o.id); k.works() {
		return d.redoCreateOn(k, o, r)
	}
	return d.onAnyDisk(o.id, func(k *disk) error {
		if err := k.spares.retryIfFull(func() error { return d.redoCreateOn(k, o, r) }); err != nil {
			return diskError(err)
		}
		return nil
	})
}

func (d *Disks) redoCreateOn(k *disk, o *object, r *journal.Record) error {
	c := Copy{ID: o.id, Size: uint32(r.Arg), Epoch: r.Epoch}
	f, temp, err := d.makeFile(k, c, func(f vfs.File) error {
		return writeSparse(f, r.Data, int64(r.Off))
	})
	if err != nil {
		return err
	}
	return d.republish(o, c, f, temp)
}

// republish makes f, a file of makeFile, the whole copy of o. Its record exists already.
func (d *Disks) republish(o *object, c Copy, f *objectFile, temp string) error {
	if err := f.disk.rename(temp, d.pathOn(f.disk, o.id, wholeCopy)); err != nil {
		return d.abandon(f, temp, err)
	}
	d.swap(o, f, c.Size, c.Epoch, false)
	d.table.finish(o, 0, false)
	return nil
}

func (d *Disks) redoRemove(o *object) error {
	if err := d.takeAway(o, d.unlink); err != nil && !isMissing(err) {
		return err
	}
	d.swap(o, nil, 0, 0, false)
	d.table.finish(o, 0, false)
	return nil
}

// redoWrite replays a write. It skips a missing object: somebody else has removed its
// file.
func (d *Disks) redoWrite(o *object, r *journal.Record) error {
	f, err := d.openObject(o)
	if isMissing(err) || errors.Is(err, errLabel) {
		return nil
	}
	if err != nil {
		return err
	}
	w := sheep.Write{Off: r.Off, Data: r.Data}
	if r.Kind == journal.Zero {
		w.Zero = uint32(r.Arg)
	}
	if uint64(w.Off)+uint64(w.Len()) > uint64(o.size) {
		return nil // a creation that was never answered has replaced the object
	}
	d.table.begin(o, false)
	defer d.table.finish(o, 0, false)
	if err := apply(f, &w); err != nil {
		return err
	}
	if r.Epoch == o.epoch {
		return nil
	}
	return d.setEpoch(o, f, r.Epoch)
}

// redoStrip applies a record of a strip if the file that it names is still there.
// The caller holds o.mu.
func (d *Disks) redoStrip(o *object, r *journal.Record, pieces assembly, from origin) error {
	if _, err := d.openObject(o); errors.Is(err, errDisk) {
		return err
	}
	f, err := d.goodStrip(o)
	if f == nil || f.strip.serial != r.Serial {
		return err
	}
	d.table.beginLogged(o)
	defer d.table.finish(o, 0, false)
	if r.Epoch > o.epoch {
		if err := d.setEpoch(o, f, r.Epoch); err != nil {
			return err
		}
	}
	switch r.Kind {
	case journal.Stage:
		if w := pieces.add(r); w != nil {
			d.staging.add(f.strip, r.Version, w, from)
		}
	case journal.Apply:
		f.resetStaged(r.Version)
		_ = d.applyStaged(o, f, r) // the strip turns bad or keeps its writes staged; the store opens
	case journal.VoidStrip:
		f.strip.setVoid(r.Version, sheep.FamilyID(r.Arg))
	}
	return nil
}

// An assembly joins the pieces of staged writes. The pieces of one object are in order,
// with records of other objects between them.
type assembly map[sheep.ObjectID][]byte

// add returns the write that the Stage record r completes, or nil. A write without its last
// piece was never durable. One without its first piece has been through a checkpoint.
func (a assembly) add(r *journal.Record) *sheep.Write {
	pos, length := int(r.Arg>>32), uint32(r.Arg)
	if len(r.Data) == 0 {
		return &sheep.Write{Off: r.Off, Zero: length}
	}
	if pos > len(a[r.ID]) {
		return nil
	}
	data := append(a[r.ID][:pos], r.Data...)
	if len(data) < int(length) {
		a[r.ID] = data
		return nil
	}
	delete(a, r.ID)
	return &sheep.Write{Off: r.Off, Data: data}
}
