package store

import (
	"maps"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/store/vfs"
)

// After a crash, the whole copies that the journal names are outdated in two ways. Their saved
// checksums may not match. And the page cache may have direct writes of the killed process,
// which nobody has synced. A start must not take time for each of these files. So the store
// resets the checksums and syncs the file when it is first used, or at the first flush.

// noteOutdated lists the outdated objects. Those of an absent disk go into its backlog instead.
func (d *Disks) noteOutdated(horizons map[sheep.ObjectID]horizon) {
	for id, h := range horizons {
		if k, _ := d.locate(id); k.works() && d.partOf(id) == wholeCopy && (h.unsealed || h.written > h.synced) {
			d.table.outdated[id] = true // nothing else runs yet
		}
	}
	d.noteDeferred()
}

func (t *table) isOutdated(id sheep.ObjectID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.outdated[id]
}

// resetOutdated calls resetIfOutdated for the matching objects. match runs under the table's mutex.
func (d *Disks) resetOutdated(match func(sheep.ObjectID) bool) {
	t := &d.table
	t.mu.Lock()
	ids := slices.DeleteFunc(slices.Collect(maps.Keys(t.outdated)), func(id sheep.ObjectID) bool { return !match(id) })
	t.mu.Unlock()
	inParallel(ids, d.resetIfOutdated)
}

// resetIfOutdated resets the checksums of an outdated object and syncs it, or makes it bad. It
// does not take the object's mutex: at worst it resets checksums that have just been saved.
func (d *Disks) resetIfOutdated(id sheep.ObjectID) {
	t := &d.table
	if !t.isOutdated(id) {
		return
	}
	k, _ := d.locate(id)
	err := ignoreMissing(k.spares.retryIfFull(func() error { return d.catchUp(k, id, wholeCopy, 0) }))
	if vfs.IsFull(err) || isShort(err) {
		_ = d.orFail(err) // the journal keeps naming the object
		return
	}
	if err != nil && t.isOutdated(id) {
		d.log.Error("a file cannot be synced: the object must be recovered from other copies", "oid", id, "err", err)
		t.condemn(id, allChunks)
		_ = d.syncNames() // before a seal; a failure fails the journal
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.outdated, id)
}
