package store

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/store/drives"
	"sheepdog/sheep/store/intent"
	"sheepdog/sheep/store/journal"
	"sheepdog/sheep/store/objfile"
	"sheepdog/sheep/store/staging"
	"sheepdog/sheep/store/storedir"
	"sheepdog/sheep/store/vfs"
)

// A replayer brings the files up to the end of the journal.
type replayer struct {
	log     *slog.Logger
	dir     *storedir.Dir
	journal *journal.Journal
	drives  *drives.Set
	files   *objfile.Factory
	staging *staging.Area
	spills  *staging.Spills
	table   *table
	syncer  *syncer
	objects *objects
	cloner  *cloner
	strips  *strips
}

// restore brings the objects up to the end of the journal and makes them durable. latest is the
// node's newest epoch. The spill files come first, because records in the journal may
// apply their staged writes.
func (rp *replayer) restore(afterCrash bool, latest sheep.Epoch) error {
	for _, d := range rp.drives.Working() {
		if err := rp.applyBacklog(d); err != nil && d.Works() {
			return fmt.Errorf("drive %s: %w", d.Path, err)
		}
	}
	err := rp.spills.Load(rp.redoSpilled)
	if err == nil {
		err = rp.replay()
	}
	if err == nil {
		err = rp.drives.StopAwaiting()
	}
	if err == nil && afterCrash {
		err = rp.sweepEmpty()
	}
	if err == nil {
		err = rp.drives.SyncCatalog()
	}
	if err != nil {
		return err
	}
	return intent.Load(rp.dir, latest, rp.table.addIntent) // also after a crash, which may have interrupted a clean stop
}

// redoSpilled stages the write of a record in a spill file again.
func (rp *replayer) redoSpilled(r *journal.Record, pieces staging.Assembly, from staging.Origin) error {
	o, err := rp.objects.lock(r.ID)
	if err != nil {
		return err
	}
	defer rp.objects.unlock(o)
	if err := rp.redoStrip(o, r, pieces, from); !errors.Is(err, drives.ErrFault) {
		return err
	}
	return rp.missRecord(r)
}

// After a crash, the whole copies that the journal names are outdated in two ways. Their saved
// checksums may not match. And the page cache may have direct writes of the killed process,
// which nobody has synced. A start must not take time for each of these files. So the store
// resets the checksums and syncs the file when it is first used, or at the first flush.

// noteOutdated lists the outdated objects. Those of an absent drive go into its backlog instead.
func (rp *replayer) noteOutdated(horizons map[sheep.ObjectID]horizon) {
	for id, h := range horizons {
		if d, _ := rp.drives.Locate(id); d.Works() && rp.drives.PartOf(id) == drives.WholeCopy && (h.unsealed || h.written > h.synced) {
			rp.table.outdated[id] = true // nothing else runs yet
		}
	}
	rp.syncer.noteDeferred()
}

// redoClone replays a Clone record. The error is ErrFault if the source cannot be read.
func (rp *replayer) redoClone(o *object, r *journal.Record) error {
	from, _ := rp.table.acquire(sheep.ObjectID(r.Arg)) // nothing else runs, so it needs no lock
	defer rp.table.release(from)
	d, _ := rp.drives.Locate(from.id)
	err := d.Spares.RetryIfFull(func() error { return rp.redoCloneOf(from, o, r) })
	if err != nil && !vfs.IsFull(err) && !vfs.IsShort(err) {
		rp.log.Error("an object cannot be copied from its source, and must be recovered from other copies", "oid", o.id, "source", from.id, "err", err)
		return drives.Fault(err)
	}
	return err
}

func (rp *replayer) redoCloneOf(from, o *object, r *journal.Record) error {
	if _, err := rp.objects.openWhole(from); err != nil {
		return err
	}
	c, w := Copy{ID: o.id, Size: from.size, Epoch: r.Epoch}, &sheep.Write{Off: r.Off, Data: r.Data}
	if err := checkRange(w, c.Size); err != nil {
		return err
	}
	f, temp, err := rp.cloner.makeLazyFile(c, from, w)
	if err != nil {
		return err
	}
	if err := f.Sync(); err != nil {
		return f.Abandon(temp, err)
	}
	if d, _ := rp.drives.Locate(o.id); d != f.Drive || rp.drives.PartOf(o.id) != drives.WholeCopy { // the replay has skipped a removal
		if err := rp.redoRemove(o); err != nil {
			return f.Abandon(temp, err)
		}
	}
	return rp.republish(o, c, f, temp)
}

// missRecord deals with a record that the object's drive cannot take.
func (rp *replayer) missRecord(r *journal.Record) error {
	d, _ := rp.drives.Locate(r.ID)
	placed := rp.drives.Has(r.ID)
	if !placed && r.Kind == journal.Clone { // it was on the drive of its source
		if source, _ := rp.drives.Locate(sheep.ObjectID(r.Arg)); rp.drives.MustAwait(source) {
			d, placed = source, true
		}
	}
	switch {
	case !placed:
		rp.drives.MarkLost(r.ID, r.Epoch)
	case r.Kind == journal.Touched && !d.Works():
		return nil // see saveBacklogs
	case rp.drives.MustAwait(d):
		return fmt.Errorf("the journal has writes for the absent drive %s (%s): mount it and start again, "+
			"or abandon this node's copies of the written objects with --start-without %[1]s", d.Path, d.Problem())
	}
	rp.table.condemn(r.ID, 0)
	return nil
}

// saveBacklogs durably adds the journal's objects to the backlogs of their failed drives.
func (rp *replayer) saveBacklogs(horizons map[sheep.ObjectID]horizon) error {
	skipped := make(map[uint32]drives.Backlog)
	for id, h := range horizons {
		if e, known := rp.drives.Catalog.Lookup(id); known && !rp.drives.Member(e.Disk).Works() {
			if skipped[e.Disk] == nil {
				skipped[e.Disk] = make(drives.Backlog)
			}
			skipped[e.Disk][id] = h.touchedEpoch()
		}
	}
	for number, b := range skipped {
		if err := rp.drives.AddToBacklog(number, b); err != nil {
			return err
		}
	}
	return nil
}

// applyBacklog brings the files of d up to date, and removes its backlog. No file of d may
// be open. An object turns bad if its file has an I/O error.
func (rp *replayer) applyBacklog(d *drives.Drive) error {
	return rp.drives.ApplyBacklog(d, func(id sheep.ObjectID, p drives.Part, epoch sheep.Epoch) error {
		switch err := d.Spares.RetryIfFull(func() error { return rp.files.CatchUp(d, id, p, epoch) }); {
		case !d.Works() || vfs.IsFull(err) || vfs.IsShort(err):
			return cmp.Or(err, d.Tripped())
		case err != nil:
			rp.table.condemn(id, allChunks)
		case !rp.table.started: // recovery compares the copies; while it runs, it has them as unreadable
			rp.table.addIntent(id)
		}
		return nil
	})
}

// sweepEmpty removes object files of size 0. A crash leaves them during a creation, before
// the answer. A bad object may have missed an answered creation, and stays.
func (rp *replayer) sweepEmpty() error {
	empty, err := rp.drives.Empty()
	for _, id := range slices.DeleteFunc(empty, rp.table.isBad) {
		if failure := rp.objects.takeAway(&object{id: id}, rp.objects.unlink); !errors.Is(failure, drives.ErrFault) {
			err = errors.Join(err, failure)
		}
		rp.drives.Catalog.Delete(id)
	}
	return err
}
