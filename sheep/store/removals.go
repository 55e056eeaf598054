package store

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"sheepdog/sheep"
	"sheepdog/sheep/store/journal"
)

// A removal leaves a tombstone: the object's id and the epoch of the removal. It proves
// the removal to a node that returns with a copy. The tombstone expires when the cluster
// is healed for its epoch. Every copy that missed the removal is then older than the
// healed epoch.
//
// The journal has the latest removals, the file "removed.list" the others, one
// per line. A tombstone of an object that has a file is void: the object was
// made again.

// removedFile keeps the tombstones that the journal may have no record of.
const removedFile = "removed.list"

// Discard is Remove without a tombstone, so it says nothing about the object's other
// copies.
func (d *Disks) Discard(id sheep.ObjectID) (Commit, error) { return d.Remove(id, 0) }

// Remove removes the object's file and its staged writes. It leaves a tombstone of epoch,
// unless the cluster is healed for that epoch. Both are durable when the Commit is. If
// there is no file the error is sheep.ErrNoObject, and the Commit still covers the
// tombstone.
func (d *Disks) Remove(id sheep.ObjectID, epoch sheep.Epoch) (Commit, error) {
	return d.remove(id, epoch, d.unlink)
}

func (d *Disks) unlink(o *object) error {
	k, name := d.locate(o.id)
	return k.remove(name)
}

// takeAway calls dispose, which moves the file of o out of the object directory. The
// catalog durably forgets the file first, or a crash would make it look lost.
func (d *Disks) takeAway(o *object, dispose func(*object) error) error {
	e, known := d.catalog.Lookup(o.id)
	if !known {
		return dispose(o)
	}
	d.catalog.Withdraw(o.id)
	if err := d.syncCatalog(); err != nil {
		return err
	}
	err := ignoreMissing(dispose(o))
	if errors.Is(err, errDisk) {
		return d.giveUp(d.member(e.Disk), err)
	}
	if err != nil {
		d.catalog.Set(o.id, e)
	}
	return err
}

// remove implements Remove and Trash. dispose moves the file out of the object directory,
// under the object's mutex.
func (d *Disks) remove(id sheep.ObjectID, epoch sheep.Epoch, dispose func(*object) error) (Commit, error) {
	o, err := d.lockObject(id)
	if err != nil {
		return Commit{}, err
	}
	defer d.unlockObject(o)
	if err := cmp.Or(d.journal.Err(), d.finishClones(o, true)); err != nil {
		return Commit{}, fmt.Errorf("remove %v: %w", id, err)
	}
	missing := d.takeAway(o, dispose)
	if missing != nil && !isMissing(missing) {
		return Commit{}, failure("remove", id, missing)
	}
	if d.table.isBad(id) {
		missing = nil // the removal ends the bad state even without a file
	}
	if !d.table.setTombstone(id, epoch) && missing != nil && d.partOf(id) == wholeCopy {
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

// Removed returns the epoch of the object's tombstone, or 0. The result means nothing if
// the object has a file.
func (d *Disks) Removed(id sheep.ObjectID) sheep.Epoch {
	d.table.mu.Lock()
	defer d.table.mu.Unlock()
	return d.table.tombstones[id]
}

// RemovedInodes returns the inodes that the store knows to be removed, each with the
// epoch.
func (d *Disks) RemovedInodes() map[sheep.ObjectID]sheep.Epoch {
	inodes := make(map[sheep.ObjectID]sheep.Epoch)
	d.table.mu.Lock()
	for id, e := range d.table.tombstones {
		if id.Kind() == sheep.KindInode {
			inodes[id] = e
		}
	}
	d.table.mu.Unlock()
	maps.DeleteFunc(inodes, func(id sheep.ObjectID, _ sheep.Epoch) bool { return d.catalogued(id) })
	return inodes
}

// setTombstone leaves a tombstone and returns true. If the cluster is healed for epoch, it
// clears any older tombstone instead.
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

// expireTombstones drops the tombstones up to epoch, for which the cluster is healed.
func (t *table) expireTombstones(epoch sheep.Epoch) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.healed = epoch
	before := len(t.tombstones)
	maps.DeleteFunc(t.tombstones, func(_ sheep.ObjectID, e sheep.Epoch) bool { return e <= epoch })
	t.tombstonesChanged = t.tombstonesChanged || len(t.tombstones) != before
}

// redoRemoval replays a record's effect on the tombstones. It also gets the records that
// the files no longer need.
func (t *table) redoRemoval(r *journal.Record) {
	switch r.Kind {
	case journal.Remove:
		t.setTombstone(r.ID, r.Epoch)
	case journal.Create, journal.Clone:
		t.mu.Lock()
		t.clearTombstone(r.ID)
		t.mu.Unlock()
	}
}

// changedRemovals returns a copy of the tombstones, or nil if they have not changed since
// the last call.
func (t *table) changedRemovals() map[sheep.ObjectID]sheep.Epoch {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.tombstonesChanged {
		return nil
	}
	t.tombstonesChanged = false
	return maps.Clone(t.tombstones)
}

// saveRemovals replaces the list, unless tombstones is nil.
func (d *Disks) saveRemovals(tombstones map[sheep.ObjectID]sheep.Epoch) error {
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
func (d *Disks) loadRemovals() error {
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
