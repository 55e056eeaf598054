package store

import (
	"errors"
	"fmt"
	"path"
	"slices"

	"sheepdog/sheep"
)

// Unplug durably begins to remove the disks at paths. A failed disk leaves at once. Any other
// is drained in the background, also after a restart, and leaves Usage when it is empty. If
// Unplug refuses one path, it removes none.
func (d *Disks) Unplug(paths []string) error {
	d.changing.Lock()
	defer d.changing.Unlock()
	var leaving []*disk
	for _, name := range distinct(paths) {
		k := d.memberAt(name)
		if k == nil {
			return fmt.Errorf("%s is no disk of this node (see dog node md info): %w", name, sheep.ErrUnchanged)
		}
		leaving = append(leaving, k)
	}
	if err := d.checkRemaining(leaving); err != nil {
		return err
	}
	failed := d.membersWhere(func(k *disk) bool { return !k.works() })
	if err := d.releaseFailed(); err != nil {
		return err
	}
	defer d.moves.request()
	return d.exclusively(func() error { // every later creation avoids the disks
		for _, k := range leaving {
			k.stuck.Store(nil)
			k.draining.Store(true)
			if slices.Contains(failed, k) {
				d.dropMember(k)
			}
		}
		return d.orFail(d.saveDiskList())
	})
}

// checkRemaining returns an error unless the other disks can take the objects of leaving.
func (d *Disks) checkRemaining(leaving []*disk) error {
	var need, room uint64
	remaining := 0
	for _, k := range d.working() {
		if !k.active() || slices.Contains(leaving, k) {
			need += d.usage(k).Used
		} else if c, err := d.capacity(k.fs); err == nil {
			remaining++
			room += max(c.Free+d.trashed(k), c.Reserve) - c.Reserve
		}
	}
	switch {
	case remaining == 0:
		return errors.New("no disk would remain: plug another one first, or empty the node with dog node drain")
	case need > room:
		return fmt.Errorf("%d MiB would have to move, and the other disks have room for %d MiB: plug another one first", need>>20, room>>20)
	}
	return nil
}

// finishDrains removes the draining disks that have no objects left.
func (d *Disks) finishDrains() {
	d.changing.Lock()
	defer d.changing.Unlock()
	for _, k := range d.working() {
		if k.active() || len(d.objectsOn(k)) > 0 || d.trash.has(k) {
			continue
		}
		if err := d.exclusively(func() error { return d.removeDrained(k) }); err != nil {
			k.stuck.Store(&err)
		}
	}
}

// removeDrained removes k if it is still empty. The caller holds the gate for writing.
func (d *Disks) removeDrained(k *disk) error {
	if len(d.membersWhere((*disk).active)) == 0 {
		return errOthersFailed
	}
	if len(d.objectsOn(k)) > 0 { // an Install had chosen the disk before
		d.moves.request()
		return nil
	}
	if err := d.syncNames(); err != nil {
		return err
	}
	d.dropMember(k)
	defer k.close()
	defer k.trip(errUnplugged)
	if err := d.orFail(d.saveDiskList()); err != nil {
		return err
	}
	// These files do no harm if they stay.
	_ = k.fs.Remove(k.markerPath())
	_ = k.fs.Remove(path.Join(k.root, staleDir))
	if !k.isHome() {
		_ = emptyDir(k.fs, k.spares.dir)
		_ = k.fs.Remove(k.spares.dir)
		_ = k.fs.Remove(k.private(trashDir))
	}
	d.log.Info("a disk is unplugged: it holds no objects", "disk", k.path)
	return nil
}

var errOthersFailed = errors.New("all other disks have failed")
