package store

import (
	"errors"
	"maps"
	"os"
	"slices"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/store/journal"
)

// Writes update checksums in memory only (package checksum). One invariant keeps a crash from
// looking like damage: while the checksums on the disk may disagree with the file, a durable
// record of the journal names the object. The next run resets the checksums of these objects
// (outdated.go).
//
// For a strip that record is its Apply, and every sync saves the checksums. For a whole copy
// it is the entry in the intent log. So a write waits for that entry before it changes the
// file, and a checkpoint saves the checksums of the objects that have left the log.

// sealEvery is how often the store seals the objects that have left the intent log.
const sealEvery = time.Minute

// saveChecksums writes the checksums of f to its attribute, for the next Sync. It skips a
// new file that no durable record names yet.
func (d *Disks) saveChecksums(f *objectFile) error {
	if !f.Dirty() || f.createdBy.Load() > d.journal.Durable() {
		return nil
	}
	return f.disk.spares.retryIfFull(f.Save)
}

// syncChecksums makes the checksums of the matching objects durable, and their content
// with them. An object for which that fails turns bad. match runs under the table's mutex.
func (d *Disks) syncChecksums(match func(sheep.ObjectID) bool) {
	t := &d.table
	d.resetOutdated(match)
	files := make(map[*object]*objectFile)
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
	forAll := func(step func(*object, *objectFile) error) {
		inParallel(objects, func(o *object) {
			if o.bad.Load() {
				return
			}
			// recordFailures judges the objects of a failed disk.
			if err := step(o, files[o]); err != nil && !errors.Is(err, os.ErrClosed) && files[o].disk.works() {
				d.markBad(o, files[o], err)
			}
		})
	}
	forAll(func(_ *object, f *objectFile) error { return d.saveChecksums(f) })
	d.syncInBulk(objects)
	forAll(func(o *object, f *objectFile) error {
		if d.syncObject(o, false) != nil || !f.Dirty() { // syncObject deals with its failure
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
func (d *Disks) sealAll() {
	d.syncChecksums(d.table.isUnsealed)
	d.table.mu.Lock()
	ids := slices.Collect(maps.Keys(d.table.unsealed))
	d.table.mu.Unlock()
	for _, id := range ids {
		d.seal(id)
	}
}

// seal logs that the checksums of an object are durable, unless it has been written again.
// It does not wait for the record: a lost seal only makes the replay reset good checksums.
func (d *Disks) seal(id sheep.ObjectID) {
	t := &d.table
	o, _ := t.acquire(id)
	defer t.release(o)
	o.mu.Lock() // the record must precede the object's next intent
	defer o.mu.Unlock()
	t.mu.Lock()
	logged := t.intents[id] != nil
	sealed := !logged && !o.checksumsDirty() && !t.outdated[id]
	if sealed || logged && o.intent <= d.journal.Durable() {
		delete(t.unsealed, id)
	}
	t.mu.Unlock()
	if sealed {
		_, _ = d.journal.Append(&journal.Record{Kind: journal.Sealed, ID: id}) // Health reports a failed journal
	}
}

// resetStaged forgets the checksums of the blocks that a strip's writes up to v touch. No
// other block can have changed since the label was saved.
func (f *objectFile) resetStaged(v sheep.StripVersion) {
	f.strip.mu.RLock()
	defer f.strip.mu.RUnlock()
	for _, w := range f.strip.upTo(v) {
		f.ResetRange(int64(w.Off), int64(w.Len))
	}
}
