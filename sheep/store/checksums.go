package store

import (
	"errors"
	"maps"
	"os"
	"slices"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/store/drives"
	"sheepdog/sheep/store/journal"
	"sheepdog/sheep/store/objfile"
	"sheepdog/sheep/store/vfs"
	"sheepdog/sheep/store/work"
)

// Writes update checksums in memory only (package checksum). One invariant keeps a crash from
// looking like damage: while the checksums on the drive may disagree with the file, a durable
// record of the journal names the object. The next run resets the checksums of these objects
// (see below).
//
// For a strip that record is its Apply, and every sync saves the checksums. For a whole copy
// it is the entry in the intent log. So a write waits for that entry before it changes the
// file, and a checkpoint saves the checksums of the objects that have left the log.

// sealEvery is how often the store seals the objects that have left the intent log.
const sealEvery = time.Minute

// saveChecksums writes the checksums of f to its attribute, for the next Sync. It skips a
// new file that no durable record names yet.
func (sy *syncer) saveChecksums(f *objfile.File) error {
	if !f.Dirty() || f.CreatedBy.Load() > sy.journal.Durable() {
		return nil
	}
	return f.Drive.Spares.RetryIfFull(f.Save)
}

// syncChecksums makes the checksums of the matching objects durable, and their content
// with them. An object for which that fails turns bad. match runs under the table's mutex.
func (sy *syncer) syncChecksums(match func(sheep.ObjectID) bool) {
	t := sy.table
	sy.resetOutdated(match)
	files := make(map[*object]*objfile.File)
	t.mu.Lock()
	for id, o := range t.objects {
		if o.checksumsDirty() && match(id) {
			o.pins.Add(1)
			files[o] = o.file
		}
	}
	t.mu.Unlock()
	// All attributes come before the first sync, so one commit of the file system takes them.
	objects := slices.Collect(maps.Keys(files))
	forAll := func(step func(*object, *objfile.File) error) {
		work.Each(objects, func(o *object) {
			if o.bad.Load() {
				return
			}
			// recordFailures judges the objects of a failed drive.
			if err := step(o, files[o]); err != nil && !errors.Is(err, os.ErrClosed) && files[o].Drive.Works() {
				sy.bad.mark(o, files[o], err)
			}
		})
	}
	forAll(func(_ *object, f *objfile.File) error { return sy.saveChecksums(f) })
	sy.syncInBulk(objects)
	forAll(func(o *object, f *objfile.File) error {
		if sy.syncObject(o, false) != nil || !f.Dirty() { // syncObject deals with its failure
			return nil
		}
		return f.Sync()
	})
	for _, o := range objects {
		t.release(o)
	}
}

// checksumsDirty reports whether o needs syncChecksums. The caller holds o.mu or the table's.
func (o *object) checksumsDirty() bool { return o.file != nil && !o.bad.Load() && o.file.Dirty() }

func (t *table) isUnsealed(id sheep.ObjectID) bool { return t.unsealed[id] }

// sealAll saves the checksums of the objects that have left the intent log, and tells the
// replay to keep them. Large writes hardly fill the journal. Without seals their old
// entries would stay there for months, and a crash would reset all these checksums.
func (sy *syncer) sealAll() {
	sy.syncChecksums(sy.table.isUnsealed)
	sy.table.mu.Lock()
	ids := slices.Collect(maps.Keys(sy.table.unsealed))
	sy.table.mu.Unlock()
	for _, id := range ids {
		sy.seal(id)
	}
}

// seal logs that the checksums of an object are durable, unless it has been written again.
// It does not wait for the record: a lost seal only makes the replay reset good checksums.
func (sy *syncer) seal(id sheep.ObjectID) {
	t := sy.table
	o, _ := t.acquire(id)
	defer t.release(o)
	o.mu.Lock() // the record must precede the object's next intent
	defer o.mu.Unlock()
	t.mu.Lock()
	logged := t.intents.Has(id)
	sealed := !logged && !o.checksumsDirty() && !t.outdated[id]
	if sealed || logged && o.intent <= sy.journal.Durable() {
		delete(t.unsealed, id)
	}
	t.mu.Unlock()
	if sealed {
		sy.drives.Catalog.Unmeasure(id)
		_, _ = sy.journal.Append(&journal.Record{Kind: journal.Sealed, ID: id}) // Health reports a failed journal
	}
}

func (t *table) isOutdated(id sheep.ObjectID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.outdated[id]
}

// resetOutdated calls resetIfOutdated for the matching objects. match runs under the table's mutex.
func (sy *syncer) resetOutdated(match func(sheep.ObjectID) bool) {
	t := sy.table
	t.mu.Lock()
	ids := slices.DeleteFunc(slices.Collect(maps.Keys(t.outdated)), func(id sheep.ObjectID) bool { return !match(id) })
	t.mu.Unlock()
	work.Each(ids, sy.resetIfOutdated)
}

// resetIfOutdated resets the checksums of an outdated object and syncs it, or makes it bad. It
// does not take the object's mutex: at worst it resets checksums that have just been saved.
func (sy *syncer) resetIfOutdated(id sheep.ObjectID) {
	t := sy.table
	if !t.isOutdated(id) {
		return
	}
	d, _ := sy.drives.Locate(id)
	err := vfs.IgnoreMissing(d.Spares.RetryIfFull(func() error { return sy.files.CatchUp(d, id, drives.WholeCopy, 0) }))
	if vfs.IsFull(err) || vfs.IsShort(err) {
		_ = sy.journal.OrFail(err) // the journal keeps naming the object
		return
	}
	if err != nil && t.isOutdated(id) {
		sy.log.Error("a file cannot be synced: the object must be recovered from other copies", "oid", id, "err", err)
		t.condemn(id, allChunks)
		_ = sy.drives.SyncNames() // before a seal; a failure fails the journal
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.outdated, id)
}

// The catalog has the space of each file that is sealed. So the start and Usage look only at the
// files that have been written lately.

// used returns the bytes that objects take on each drive, by its number.
func (sy *syncer) used() map[uint32]uint64 {
	sy.measureAll()
	t := sy.table
	changing := make(map[sheep.ObjectID]struct{})
	t.mu.Lock()
	for _, id := range slices.AppendSeq(t.intents.IDs(), maps.Keys(t.unsealed)) {
		changing[id] = struct{}{}
	}
	t.mu.Unlock()
	return sy.drives.Used(changing)
}

// measureLoop calls measureAll after each period of sealAll.
func (sy *syncer) measureLoop() {
	for sy.jobs.Pause(sealEvery) {
		sy.measureAll()
	}
}

// measureAll measures the sealed files that the catalog has not measured. It leaves the gate after
// each one, because a store of C Sheepdog or of the previous release begins with none measured.
func (sy *syncer) measureAll() {
	t := sy.table
	for _, id := range sy.drives.Catalog.Unmeasured() {
		if !t.isSealed(id) {
			continue
		}
		if sy.jobs.Stopped() || sy.dir.Enter() != nil {
			return
		}
		o, _ := t.acquire(id)
		o.mu.Lock()
		if t.isSealed(id) {
			sy.drives.Measure(id)
		}
		o.mu.Unlock()
		t.release(o)
		sy.dir.Leave()
	}
}

func (t *table) isSealed(id sheep.ObjectID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return !t.intents.Has(id) && !t.unsealed[id]
}

// unmeasureUnsealed precedes the end of a checkpoint. After it the journal no longer tells a start
// that these files have changed.
func (sy *syncer) unmeasureUnsealed() {
	sy.table.mu.Lock()
	ids := slices.Collect(maps.Keys(sy.table.unsealed))
	sy.table.mu.Unlock()
	for _, id := range ids {
		sy.drives.Catalog.Unmeasure(id)
	}
}
