package store

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"sheepdog/sheep"
	"sheepdog/sheep/store/journal"
)

// A removal leaves a tombstone: the id of the object and the epoch of the
// removal. It proves to a node that was away, and still has a copy, that the
// object was removed. When the cluster is healed for that epoch no tombstone is
// needed any more: then every copy that missed the removal is older than what
// all nodes are known to have.
//
// The journal has the latest removals, the file "removed.list" the others, one
// per line. A tombstone of an object that has a file is void: the object was
// made again.

// removedFile keeps the tombstones that the journal may have no record of.
const removedFile = "removed.list"

// Discard removes this node's copy durably, which says nothing of the object's
// other copies. The error is sheep.ErrNoObject if there is none.
func (d *Disk) Discard(id sheep.ObjectID) (Commit, error) { return d.Remove(id, 0) }

// Remove removes the object durably and leaves a tombstone of epoch, if the
// cluster is not healed for that. If the object does not exist the error is
// sheep.ErrNoObject, and the tombstone is there when the Commit is durable.
func (d *Disk) Remove(id sheep.ObjectID, epoch sheep.Epoch) (Commit, error) {
	return d.remove(id, epoch, d.unlink)
}

func (d *Disk) unlink(o *object) error { return d.fs.Remove(d.objectPath(o.id)) }

// remove is Remove. takeAway takes the file of the object, whose mutex is held, out of
// the object directory.
func (d *Disk) remove(id sheep.ObjectID, epoch sheep.Epoch, takeAway func(*object) error) (Commit, error) {
	o, err := d.lockObject(id)
	if err != nil {
		return Commit{}, err
	}
	defer d.unlockObject(o)
	if err := d.journal.Err(); err != nil {
		return Commit{}, fmt.Errorf("remove %v: %w", id, err)
	}
	missing := takeAway(o)
	if missing != nil && !isMissing(missing) {
		return Commit{}, failure("remove", id, missing)
	}
	d.listing.note(id)
	if d.table.isBad(id) {
		missing = nil // its file was taken away: it is no longer bad
	}
	if !d.table.setTombstone(id, epoch) && missing != nil && d.parts.of(id) == wholeCopy {
		return Commit{}, failure("remove", id, missing)
	}
	d.swap(o, nil, 0, 0, false)
	d.table.addIntent(id)
	c, err := d.record(o, &journal.Record{Kind: journal.Remove, ID: id, Epoch: epoch}, true, false, true)
	switch {
	case err != nil:
		return Commit{}, fmt.Errorf("remove %v: %w", id, err)
	case missing != nil:
		return c, failure("remove", id, missing)
	}
	return c, nil
}

// Removed returns the epoch in which the object, which has no file, was removed,
// 0 if the store does not know that it was.
func (d *Disk) Removed(id sheep.ObjectID) sheep.Epoch {
	d.table.mu.Lock()
	defer d.table.mu.Unlock()
	return d.table.tombstones[id]
}

// RemovedInodes returns the inodes that the store knows to be removed, each with the
// epoch.
func (d *Disk) RemovedInodes() map[sheep.ObjectID]sheep.Epoch {
	inodes := make(map[sheep.ObjectID]sheep.Epoch)
	d.table.mu.Lock()
	for id, e := range d.table.tombstones {
		if id.Kind() == sheep.KindInode {
			inodes[id] = e
		}
	}
	d.table.mu.Unlock()
	maps.DeleteFunc(inodes, func(id sheep.ObjectID, _ sheep.Epoch) bool { return d.Has(id) })
	return inodes
}

// setTombstone leaves a tombstone, or takes away an older one if epoch is 0 or the cluster
// is healed for it. It reports whether there is one now.
func (t *table) setTombstone(id sheep.ObjectID, epoch sheep.Epoch) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if epoch <= t.healed {
		t.clearTombstone(id)
		return false
	}
	t.tombstones[id] = epoch
	t.tombstonesChanged = true
	return true
}

// clearTombstone takes away the tombstone of an object. The caller holds mu.
func (t *table) clearTombstone(id sheep.ObjectID) {
	if _, ok := t.tombstones[id]; ok {
		delete(t.tombstones, id)
		t.tombstonesChanged = true
	}
}

// expireTombstones takes away the tombstones that nobody needs once the cluster is healed for
// epoch.
func (t *table) expireTombstones(epoch sheep.Epoch) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.healed = epoch
	before := len(t.tombstones)
	maps.DeleteFunc(t.tombstones, func(_ sheep.ObjectID, e sheep.Epoch) bool { return e <= epoch })
	t.tombstonesChanged = t.tombstonesChanged || len(t.tombstones) != before
}

// redoRemoval brings the tombstones up to a record. The order of the records is
// enough for that, whatever the files have already.
func (t *table) redoRemoval(r *journal.Record) {
	switch r.Kind {
	case journal.Remove:
		t.setTombstone(r.ID, r.Epoch)
	case journal.Create:
		t.mu.Lock()
		t.clearTombstone(r.ID)
		t.mu.Unlock()
	}
}

// changedRemovals returns the tombstones if the list has others, else nil.
func (t *table) changedRemovals() map[sheep.ObjectID]sheep.Epoch {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.tombstonesChanged {
		return nil
	}
	t.tombstonesChanged = false
	return maps.Clone(t.tombstones)
}

// saveRemovals replaces the list of tombstones, unless buried is nil.
func (d *Disk) saveRemovals(tombstones map[sheep.ObjectID]sheep.Epoch) error {
	if tombstones == nil {
		return nil
	}
	var list strings.Builder
	for _, id := range slices.Sorted(maps.Keys(tombstones)) {
		fmt.Fprintf(&list, "%v %d\n", id, tombstones[id])
	}
	return d.replaceFile(removedFile, []byte(list.String()))
}

// loadRemovals reads the list of tombstones.
func (d *Disk) loadRemovals() error {
	b, err := readFile(d.fs, removedFile, 1<<30)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	for line := range strings.Lines(string(b)) {
		name, number, _ := strings.Cut(strings.TrimSuffix(line, "\n"), " ")
		id, err := sheep.ParseObjectID(name)
		var epoch sheep.Epoch
		if err == nil {
			_, err = fmt.Sscan(number, &epoch)
		}
		if err != nil {
			return fmt.Errorf("%s: %q: %w", removedFile, line, err)
		}
		d.table.setTombstone(id, epoch)
	}
	return nil
}
