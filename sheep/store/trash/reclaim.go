package trash

import (
	"maps"
	"slices"
	"strings"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/store/drives"
	"sheepdog/sheep/store/storedir"
	"sheepdog/sheep/store/vfs"
)

// expireEvery is how often the store looks for expired objects in the trash.
const expireEvery = time.Minute

// restoreGrace is how long a family stays protected after a request for its objects.
const restoreGrace = time.Minute

// Drop removes a file from the trash. It forgets the file even after an error, so
// that one file cannot block the others.
func (t *Bin) Drop(e Entry) error {
	t.naming.Lock()
	defer t.naming.Unlock()
	err := e.Drive.FS.Remove(t.pathOf(e))
	if vfs.IsMissing(err) { // somebody else has emptied the directory
		err = nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.held[e.Key] == e {
		delete(t.held, e.Key)
	}
	delete(t.bytes, e)
	if t.fresh[e.Key] == e {
		delete(t.fresh, e.Key)
	}
	if len(t.oldest) > 2*len(t.held)+1000 {
		t.oldest = slices.DeleteFunc(t.oldest, func(e Entry) bool { return t.held[e.Key] != e })
	}
	return err
}

// Forget empties the index for Format.
func (t *Bin) Forget() {
	t.mu.Lock()
	defer t.mu.Unlock()
	clear(t.held)
	clear(t.fresh)
	clear(t.bytes)
	t.oldest = nil
}

// Empty removes the objects in the trash of d. Other programs may use a directory of
// that name too, and their files stay.
func (*Bin) Empty(d *drives.Drive) error {
	return vfs.RemoveMatching(d.FS, d.Private(storedir.TrashDir), func(name string) bool {
		_, ours := parse(d, strings.TrimSuffix(name, vfs.TempSuffix))
		return ours
	})
}

// ForgetDrive drops the entries of a failed drive.
func (t *Bin) ForgetDrive(d *drives.Drive) {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.held, func(_ Key, e Entry) bool { return e.Drive == d })
	maps.DeleteFunc(t.bytes, func(e Entry, _ uint64) bool { return e.Drive == d })
}

// On returns the entries whose files are on d.
func (t *Bin) On(d *drives.Drive) []Entry {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.DeleteFunc(slices.Collect(maps.Values(t.held)), func(e Entry) bool { return e.Drive != d })
}

// Has reports whether any file of the trash is on d.
func (t *Bin) Has(d *drives.Drive) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.ContainsFunc(t.oldest, func(e Entry) bool { return e.Drive == d && t.held[e.Key] == e })
}

// next returns the oldest matching entry that is not protected.
func (t *Bin) next(match func(Entry) bool) (Entry, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.asked, func(_ sheep.FamilyID, at time.Time) bool { return time.Since(at) >= restoreGrace })
	gone := func(e Entry) bool { return t.held[e.Key] != e }
	for len(t.oldest) > 0 && gone(t.oldest[0]) {
		t.oldest = t.oldest[1:]
	}
	for _, e := range t.oldest {
		if _, protected := t.asked[e.Family]; match(e) && !protected && !gone(e) {
			return e, true
		}
	}
	return Entry{}, false
}

// Run syncs fresh files and removes expired ones.
func (t *Bin) Run(stop <-chan struct{}) {
	tick := time.NewTicker(expireEvery)
	defer tick.Stop()
	for {
		t.expire(stop)
		select {
		case <-stop:
			t.syncFresh()
			return
		case <-t.wake:
			t.syncFresh()
		case <-tick.C:
		}
	}
}

// expire removes the files whose time is over. It leaves the gate after each file, so a
// large trash does not hold up Close.
func (t *Bin) expire(stop <-chan struct{}) {
	for t.dir.Enter() == nil {
		e, ok := t.next(func(Entry) bool { return true })
		old := ok && (t.keep == 0 || time.Since(time.Unix(0, e.Removed)) >= t.keep)
		if old {
			if err := t.Drop(e); err != nil {
				t.log.Error("an object in the trash cannot be removed", "oid", e.ID, "err", err)
			}
		}
		t.dir.Leave()
		select {
		case <-stop:
			return
		default:
		}
		if !old {
			return
		}
	}
}

// Bytes returns how many bytes of d the trash has. It looks at each durable file only once.
func (t *Bin) Bytes(d *drives.Drive) (sum uint64) {
	var unknown []Entry
	t.mu.Lock()
	for _, e := range t.held {
		if n, known := t.bytes[e]; known && e.Drive == d {
			sum += n
		} else if e.Drive == d {
			unknown = append(unknown, e)
		}
	}
	t.mu.Unlock()
	for _, e := range unknown {
		sum += t.measure(e)
	}
	return sum
}

// measure returns the space of e's file, or 0 if that is gone.
func (t *Bin) measure(e Entry) uint64 {
	t.naming.Lock()
	defer t.naming.Unlock()
	n, err := e.Drive.FS.Used(t.pathOf(e))
	t.mu.Lock()
	defer t.mu.Unlock()
	if err == nil && t.held[e.Key] == e && t.fresh[e.Key] != e {
		t.bytes[e] = n
	}
	return n
}

// Reclaim removes the oldest files of d until it has freed n bytes or none is left. It
// reports whether it removed any.
func (t *Bin) Reclaim(d *drives.Drive, n uint64) bool {
	given, objects := uint64(0), 0
	for given < n {
		e, ok := t.next(func(e Entry) bool { return e.Drive == d })
		if !ok {
			break
		}
		used := t.measure(e)
		if err := t.Drop(e); err != nil {
			t.log.Error("an object in the trash cannot be removed", "oid", e.ID, "err", err)
			continue
		}
		given += used
		objects++
	}
	if objects > 0 {
		t.log.Debug("the drive needs the room: the oldest of the trash was removed", "objects", objects, "MiB", given>>20)
	}
	return objects > 0
}
