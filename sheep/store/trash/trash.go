// Package trash keeps the objects of deleted VDIs recoverable for a while.
//
// The store renames such a file into the directory "trash" of its drive, instead of removing it.
// The journal and all readers see no difference: the object is gone, and never returns by itself.
//
// A removal does not wait for the sync of unsynced content. Until that sync the file's
// name ends in ".tmp", and the start after a crash removes it. So the trash never holds
// half an object. A power cut may also leave the old name. The replay then deletes the
// file, because its content is uncertain.
//
// The name of a file in the trash has these parts:
//
//	family (16 hexadecimal digits) . object . epoch (8) . nanoseconds since 1970 (16)
//
// The space of the trash counts as free. When space is needed, the oldest file goes first.
// A family that is being restored stays, or the restore's own writes would evict it. If
// the trash fails, the store removes objects for good.
package trash

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sort"
	"strconv"
	"strings"
	"sync"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/base/wait"
	"sheepdog/sheep/store/drives"
	"sheepdog/sheep/store/storedir"
	"sheepdog/sheep/store/vfs"
	"sheepdog/sheep/store/work"
)

// A Key names an object in the trash.
type Key struct {
	Family sheep.FamilyID
	ID     sheep.ObjectID
}

func (k Key) compare(l Key) int {
	return cmp.Or(cmp.Compare(k.Family, l.Family), cmp.Compare(k.ID, l.ID))
}

// An Entry is an object in the trash.
type Entry struct {
	Key
	Epoch   sheep.Epoch // the last epoch in which the copy was up to date
	Removed int64       // when it came to the trash, in nanoseconds since 1970

	Drive *drives.Drive
	Part  drives.Part
}

// Path returns the name of the entry's file on its drive.
func (t Entry) Path() string { return t.Drive.Private(storedir.TrashDir) + "/" + t.name() }

func (t Entry) name() string {
	return fmt.Sprintf("%016x.%v.%08x.%016x", uint64(t.Family), t.Part.Name(t.ID), uint32(t.Epoch), t.Removed)
}

// parse is the inverse of Trashed.name.
func parse(d *drives.Drive, name string) (t Entry, ok bool) {
	parts := strings.Split(name, ".")
	if len(parts) != 4 {
		return t, false
	}
	family, err1 := strconv.ParseUint(parts[0], 16, 64)
	id, p, ok := drives.ParseName(parts[1])
	epoch, err2 := strconv.ParseUint(parts[2], 16, 32)
	removed, err3 := strconv.ParseInt(parts[3], 16, 64)
	t = Entry{Key{sheep.FamilyID(family), id}, sheep.Epoch(epoch), removed, d, p}
	return t, ok && errors.Join(err1, err2, err3) == nil && t.name() == name
}

// A Bin is the index of the trash directories of all drives. All methods may be called concurrently.
type Bin struct {
	dir  *storedir.Dir // set once, like the next two
	log  *slog.Logger
	keep time.Duration // 0 if nothing is kept

	wake   chan struct{} // buffered; there is something to sync
	naming sync.Mutex    // held while a file is looked up, gets its final name or is removed

	mu     sync.Mutex
	held   map[Key]Entry    // guarded by mu
	oldest []Entry          // held by age, with some outdated entries; guarded by mu
	fresh  map[Key]Entry    // those whose files may not be synced; guarded by mu
	bytes  map[Entry]uint64 // the space of those that Bytes has looked at; guarded by mu

	asked map[sheep.FamilyID]time.Time // the last request for each family's objects; guarded by mu
}

// New returns an empty bin that keeps objects for keep, or not at all if that is negative.
func New(dir *storedir.Dir, keep time.Duration, log *slog.Logger) *Bin {
	return &Bin{
		dir: dir, log: log, keep: max(keep, 0), wake: make(chan struct{}, 1),
		held: make(map[Key]Entry), fresh: make(map[Key]Entry), asked: make(map[sheep.FamilyID]time.Time),
		bytes: make(map[Entry]uint64),
	}
}

// Load adds the trash directory of d to the index. A failure does not stop the store.
func (t *Bin) Load(d *drives.Drive) {
	if err := t.load(d); err != nil {
		t.log.Warn("the trash cannot be read", "disk", d.Path, "err", err)
	}
}

func (t *Bin) load(d *drives.Drive) error {
	dir := d.Private(storedir.TrashDir)
	if err := d.FS.Mkdir(dir); err != nil {
		return err
	}
	names, err := d.FS.List(dir)
	if err != nil {
		return err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, name := range names {
		if strings.HasSuffix(name, vfs.TempSuffix) {
			err = errors.Join(err, d.FS.Remove(dir+"/"+name))
			continue
		}
		e, ok := parse(d, name)
		if !ok {
			continue // nothing of ours
		}
		if old, twice := t.held[e.Key]; twice { // a crash interrupted a replacement
			if e.Removed < old.Removed {
				e, old = old, e
			}
			err = errors.Join(err, old.Drive.FS.Remove(old.Path()))
		}
		t.held[e.Key] = e
	}
	t.oldest = slices.SortedFunc(maps.Values(t.held), func(a, b Entry) int {
		return cmp.Or(cmp.Compare(a.Removed, b.Removed), a.compare(b.Key))
	})
	return err
}

// Take moves the file from into the trash as e. With fresh its content still needs a sync, which
// Run makes.
func (t *Bin) Take(e Entry, from string, fresh bool) error {
	name := e.Path()
	if fresh {
		name += vfs.TempSuffix
	}
	if err := e.Drive.Rename(from, name); err != nil {
		return err
	}
	t.add(e, fresh)
	return nil
}

// Open opens the file of e, also if it has moved to another drive meanwhile.
func (t *Bin) Open(e Entry) (vfs.File, error) {
	t.naming.Lock()
	defer t.naming.Unlock()
	if now, ok := t.Find(e.Key); ok {
		e = now
	}
	return e.Drive.FS.Open(t.pathOf(e), 0)
}

// add enters e into the index. A fresh entry still needs a sync.
func (t *Bin) add(e Entry, fresh bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.held[e.Key] = e
	at := sort.Search(len(t.oldest), func(i int) bool { return t.oldest[i].Removed > e.Removed })
	t.oldest = slices.Insert(t.oldest, at, e) // at the end, unless e comes from another drive
	if !fresh {
		return
	}
	t.fresh[e.Key] = e
	wait.Signal(t.wake)
}

// pathOf returns the name of e's file. The name stays valid while the caller holds naming.
func (t *Bin) pathOf(e Entry) string {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.fresh[e.Key] == e {
		return e.Path() + vfs.TempSuffix
	}
	return e.Path()
}

// Find returns what the trash has under the key.
func (t *Bin) Find(key Key) (Entry, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	e, ok := t.held[key]
	return e, ok
}

// List returns at most limit objects in the trash, ascending from the key from. With
// inodes it lists only inodes. Without, it expects a restore and protects the family of
// from for a minute.
func (t *Bin) List(from Key, inodes bool, limit int) []Entry {
	var list []Entry
	t.mu.Lock()
	if !inodes {
		t.asked[from.Family] = time.Now()
	}
	for key, e := range t.held {
		if key.compare(from) >= 0 && (!inodes || key.ID.Kind() == sheep.KindInode) {
			list = append(list, e)
		}
	}
	t.mu.Unlock()
	slices.SortFunc(list, func(a, b Entry) int { return a.compare(b.Key) })
	return list[:min(len(list), limit)]
}

// KeptFor returns how long the trash keeps an object at most.
func (t *Bin) KeptFor() time.Duration { return t.keep }

// Protect protects a family that is being restored.
func (t *Bin) Protect(family sheep.FamilyID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.asked[family] = time.Now()
}

// syncFresh syncs the fresh files and gives them their final names.
func (t *Bin) syncFresh() {
	t.mu.Lock()
	fresh := slices.Collect(maps.Values(t.fresh))
	t.mu.Unlock()
	work.Each(fresh, func(e Entry) {
		if err := t.syncEntry(e); err != nil {
			t.log.Debug("an object in the trash is lost", "oid", e.ID, "err", errors.Join(err, t.Drop(e)))
		}
	})
}

func (t *Bin) syncEntry(e Entry) error {
	if err := t.dir.Enter(); err != nil {
		return err
	}
	defer t.dir.Leave()
	temp := e.Path() + vfs.TempSuffix
	f, err := e.Drive.FS.Open(temp, 0)
	if err != nil {
		return err
	}
	if err := errors.Join(f.Sync(), f.Close()); err != nil {
		return err
	}
	t.naming.Lock()
	defer t.naming.Unlock()
	if err := e.Drive.Rename(temp, e.Path()); err != nil {
		return err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.fresh, e.Key)
	return nil
}
