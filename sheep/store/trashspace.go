package store

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"sheepdog/sheep"
)

// PurgeTrash removes objects from the trash for good. It ignores unknown keys.
func (d *Disks) PurgeTrash(keys []TrashKey) error {
	if err := d.enter(); err != nil {
		return err
	}
	defer d.leave()
	for _, key := range keys {
		e, ok := d.trash.find(key)
		if !ok {
			continue
		}
		if err := d.dropTrash(e); err != nil {
			return failure("purge", key.ID, err)
		}
	}
	return nil
}

// dropTrash removes a file from the trash. It forgets the file even after an error, so
// that one file cannot block the others.
func (d *Disks) dropTrash(e Trashed) error {
	t := &d.trash
	t.naming.Lock()
	defer t.naming.Unlock()
	err := e.disk.fs.Remove(t.pathOf(e))
	if isMissing(err) { // somebody else has emptied the directory
		err = nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.held[e.TrashKey] == e {
		delete(t.held, e.TrashKey)
	}
	if t.fresh[e.TrashKey] == e {
		delete(t.fresh, e.TrashKey)
	}
	if len(t.oldest) > 2*len(t.held)+1000 {
		t.oldest = slices.DeleteFunc(t.oldest, func(e Trashed) bool { return t.held[e.TrashKey] != e })
	}
	return err
}

// forget empties the index for Format.
func (t *trash) forget() {
	t.mu.Lock()
	defer t.mu.Unlock()
	clear(t.held)
	clear(t.fresh)
	t.oldest = nil
}

// emptyTrash removes the objects in the trash of k. Other programs may use a directory of
// that name too, and their files stay.
func (k *disk) emptyTrash() error {
	return removeMatching(k.fs, k.private(trashDir), func(name string) bool {
		_, ours := parseTrashed(k, strings.TrimSuffix(name, tempSuffix))
		return ours
	})
}

// forgetDisk drops the entries of a failed disk.
func (t *trash) forgetDisk(k *disk) {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.held, func(_ TrashKey, e Trashed) bool { return e.disk == k })
}

// on returns the entries whose files are on k.
func (t *trash) on(k *disk) []Trashed {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.DeleteFunc(slices.Collect(maps.Values(t.held)), func(e Trashed) bool { return e.disk != k })
}

func (t *trash) has(k *disk) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.ContainsFunc(t.oldest, func(e Trashed) bool { return e.disk == k && t.held[e.TrashKey] == e })
}

// ask protects a family that is being restored.
func (t *trash) ask(family sheep.FamilyID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.asked[family] = time.Now()
}

// next returns the oldest matching entry that is not protected.
func (t *trash) next(match func(Trashed) bool) (Trashed, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.asked, func(_ sheep.FamilyID, at time.Time) bool { return time.Since(at) >= restoreGrace })
	gone := func(e Trashed) bool { return t.held[e.TrashKey] != e }
	for len(t.oldest) > 0 && gone(t.oldest[0]) {
		t.oldest = t.oldest[1:]
	}
	for _, e := range t.oldest {
		if _, protected := t.asked[e.Family]; match(e) && !protected && !gone(e) {
			return e, true
		}
	}
	return Trashed{}, false
}

// trashLoop syncs fresh files and removes expired ones.
func (d *Disks) trashLoop() {
	tick := time.NewTicker(expireEvery)
	defer tick.Stop()
	for {
		d.expire()
		select {
		case <-d.stop:
			d.syncFreshTrash()
			return
		case <-d.trash.wake:
			d.syncFreshTrash()
		case <-tick.C:
		}
	}
}

// expire removes the files whose time is over. It leaves the gate after each file, so a
// large trash does not hold up Close.
func (d *Disks) expire() {
	for d.enter() == nil {
		e, ok := d.trash.next(func(Trashed) bool { return true })
		old := ok && (d.trash.keep == 0 || time.Since(time.Unix(0, e.Removed)) >= d.trash.keep)
		if old {
			if err := d.dropTrash(e); err != nil {
				d.log.Error("an object in the trash cannot be removed", "oid", e.ID, "err", err)
			}
		}
		d.leave()
		select {
		case <-d.stop:
			return
		default:
		}
		if !old {
			return
		}
	}
}

// trashed returns how many bytes of k the trash has.
func (d *Disks) trashed(k *disk) uint64 {
	if !d.trash.has(k) {
		return 0
	}
	used, err := k.fs.Used(k.private(trashDir))
	if err != nil {
		d.log.Error("the space of the trash is not known", "err", err)
	}
	return used
}

// reclaimTrash removes the oldest files of k until it has freed n bytes or none is left. It
// reports whether it removed any.
func (d *Disks) reclaimTrash(k *disk, n uint64) bool {
	given, objects := uint64(0), 0
	for given < n {
		e, ok := d.trash.next(func(e Trashed) bool { return e.disk == k })
		if !ok {
			break
		}
		used, err := k.fs.Used(d.trash.pathOf(e))
		if isMissing(err) {
			used, err = 0, nil
		}
		if err = errors.Join(err, d.dropTrash(e)); err != nil {
			d.log.Error("an object in the trash cannot be removed", "oid", e.ID, "err", err)
			continue
		}
		given += used
		objects++
	}
	if objects > 0 {
		d.log.Debug("the disk needs the room: the oldest of the trash was removed", "objects", objects, "MiB", given>>20)
	}
	return objects > 0
}
