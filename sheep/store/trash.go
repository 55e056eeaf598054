package store

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"sort"
	"strconv"
	"strings"
	"sync"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/store/vfs"
)

// The objects of a deleted VDI stay recoverable for a while. Trash works like Remove, but
// renames the file into the directory "trash". The journal and all readers see no
// difference: the object is gone, and never returns by itself.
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

// defaultTrash is how long the trash keeps deleted objects.
const defaultTrash = 24 * time.Hour

// expireEvery is how often the store looks for expired objects in the trash.
const expireEvery = time.Minute

// restoreGrace is how long a family stays protected after a request for its objects.
const restoreGrace = time.Minute

// A TrashKey names an object in the trash.
type TrashKey struct {
	Family sheep.FamilyID
	ID     sheep.ObjectID
}

func (k TrashKey) compare(l TrashKey) int {
	return cmp.Or(cmp.Compare(k.Family, l.Family), cmp.Compare(k.ID, l.ID))
}

// A Trashed is an object in the trash.
type Trashed struct {
	TrashKey
	Epoch   sheep.Epoch // the last epoch in which the copy was up to date
	Removed int64       // when it came to the trash, in nanoseconds since 1970

	disk *disk
	part part
}

func (t Trashed) path() string { return t.disk.private(trashDir) + "/" + t.name() }

func (t Trashed) name() string {
	return fmt.Sprintf("%016x.%v.%08x.%016x", uint64(t.Family), t.part.name(t.ID), uint32(t.Epoch), t.Removed)
}

// parseTrashed is the inverse of Trashed.name.
func parseTrashed(k *disk, name string) (t Trashed, ok bool) {
	parts := strings.Split(name, ".")
	if len(parts) != 4 {
		return t, false
	}
	family, err1 := strconv.ParseUint(parts[0], 16, 64)
	id, p, ok := parseName(parts[1])
	epoch, err2 := strconv.ParseUint(parts[2], 16, 32)
	removed, err3 := strconv.ParseInt(parts[3], 16, 64)
	t = Trashed{TrashKey{sheep.FamilyID(family), id}, sheep.Epoch(epoch), removed, k, p}
	return t, ok && errors.Join(err1, err2, err3) == nil && t.name() == name
}

// trash is the index of the trash directories of all disks.
type trash struct {
	keep time.Duration // set once; 0 if nothing is kept

	wake   chan struct{} // buffered; there is something to sync
	making sync.Mutex    // held while the trash makes room, so that it gives no more than is needed
	naming sync.Mutex    // held while a file is looked up, gets its final name or is removed

	mu     sync.Mutex
	held   map[TrashKey]Trashed // guarded by mu
	oldest []Trashed            // held by age, with some outdated entries; guarded by mu
	fresh  map[TrashKey]Trashed // those whose files may not be synced; guarded by mu

	asked map[sheep.FamilyID]time.Time // the last request for each family's objects; guarded by mu
}

func (t *trash) init(keep time.Duration) {
	t.keep = max(keep, 0)
	t.held = make(map[TrashKey]Trashed)
	t.fresh = make(map[TrashKey]Trashed)
	t.asked = make(map[sheep.FamilyID]time.Time)
	t.wake = make(chan struct{}, 1)
}

// loadTrash adds the trash directory of k to the index. A failure does not stop the store.
func (d *Disks) loadTrash(k *disk) {
	if err := d.trash.load(k); err != nil {
		d.log.Warn("the trash cannot be read", "disk", k.path, "err", err)
	}
}

func (t *trash) load(k *disk) error {
	dir := k.private(trashDir)
	if err := k.fs.Mkdir(dir); err != nil {
		return err
	}
	names, err := k.fs.List(dir)
	if err != nil {
		return err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, name := range names {
		if strings.HasSuffix(name, tempSuffix) {
			err = errors.Join(err, k.fs.Remove(dir+"/"+name))
			continue
		}
		e, ok := parseTrashed(k, name)
		if !ok {
			continue // nothing of ours
		}
		if old, twice := t.held[e.TrashKey]; twice { // a crash interrupted a replacement
			if e.Removed < old.Removed {
				e, old = old, e
			}
			err = errors.Join(err, old.disk.fs.Remove(old.path()))
		}
		t.held[e.TrashKey] = e
	}
	t.oldest = slices.SortedFunc(maps.Values(t.held), func(a, b Trashed) int {
		return cmp.Or(cmp.Compare(a.Removed, b.Removed), a.compare(b.TrashKey))
	})
	return err
}

// Trash is Remove, but moves the file to the trash of the family if it can. current is the
// last epoch in which the copy was up to date; 0 stands for its write epoch.
func (d *Disks) Trash(id sheep.ObjectID, epoch sheep.Epoch, family sheep.FamilyID, current sheep.Epoch) (Commit, error) {
	return d.remove(id, epoch, func(o *object) error {
		if err := d.moveToTrash(o, family, current); err != nil {
			d.log.Debug("a removed object is not kept in the trash", "oid", id, "err", err)
			return d.unlink(o)
		}
		return nil
	})
}

// errNotKept says that the trash does not take an object.
var errNotKept = errors.New("the trash has the object, keeps nothing, or has no room")

// moveToTrash moves the file of o, whose mutex the caller holds, to the trash. After an
// error it is where it was.
func (d *Disks) moveToTrash(o *object, family sheep.FamilyID, current sheep.Epoch) error {
	key := TrashKey{family, o.id}
	// The trash keeps its first copy. A second one has come back through a crash, and may
	// differ.
	if _, held := d.trash.find(key); held || d.trash.keep == 0 {
		return errNotKept
	}
	if d.table.isBad(o.id) {
		return errBad
	}
	if k, _ := d.locate(o.id); k.works() {
		if c, err := d.capacity(k.fs); err == nil && c.Free < c.Reserve/4 {
			return errNotKept
		}
	}
	if current == 0 || d.table.isOutdated(o.id) {
		if _, err := d.openObject(o); err != nil {
			return err
		}
		current = cmp.Or(current, o.epoch)
	}
	fresh, err := d.prepareForTrash(o)
	if err != nil {
		return err
	}
	k, from := d.locate(o.id)
	e := Trashed{key, current, time.Now().UnixNano(), k, d.partOf(o.id)}
	name := e.path()
	if fresh {
		name += tempSuffix
	}
	if err := k.rename(from, name); err != nil {
		return err
	}
	d.trash.add(e, fresh)
	return nil
}

// prepareForTrash writes the attributes of o's file, and reports whether its content still
// needs a sync. A file with durable content is synced here, so that a crash keeps it.
func (d *Disks) prepareForTrash(o *object) (fresh bool, err error) {
	unsynced, _, err := d.snapshot(o)
	if fresh = unsynced != nil; err != nil || !fresh && !o.checksumsDirty() {
		return false, err
	}
	if err = errors.Join(o.file.overlay.WriteOut(), d.saveAttrs(o.file)); err == nil && !fresh {
		err = o.file.Sync()
	}
	if err != nil {
		d.markBad(o, o.file, err)
	}
	return fresh, err
}

// add enters e into the index. A fresh entry still needs a sync.
func (t *trash) add(e Trashed, fresh bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.held[e.TrashKey] = e
	at := sort.Search(len(t.oldest), func(i int) bool { return t.oldest[i].Removed > e.Removed })
	t.oldest = slices.Insert(t.oldest, at, e) // at the end, unless e comes from another disk
	if !fresh {
		return
	}
	t.fresh[e.TrashKey] = e
	signal(t.wake)
}

// pathOf returns the name of e's file. The name stays valid while the caller holds naming.
func (t *trash) pathOf(e Trashed) string {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.fresh[e.TrashKey] == e {
		return e.path() + tempSuffix
	}
	return e.path()
}

// syncFreshTrash syncs the fresh files and gives them their final names.
func (d *Disks) syncFreshTrash() {
	t := &d.trash
	t.mu.Lock()
	fresh := slices.Collect(maps.Values(t.fresh))
	t.mu.Unlock()
	inParallel(fresh, func(e Trashed) {
		if err := d.syncTrashed(e); err != nil {
			d.log.Debug("an object in the trash is lost", "oid", e.ID, "err", errors.Join(err, d.dropTrash(e)))
		}
	})
}

func (d *Disks) syncTrashed(e Trashed) error {
	if err := d.enter(); err != nil {
		return err
	}
	defer d.leave()
	temp := e.path() + tempSuffix
	f, err := e.disk.fs.Open(temp, 0)
	if err != nil {
		return err
	}
	if err := errors.Join(f.Sync(), f.Close()); err != nil {
		return err
	}
	t := &d.trash
	t.naming.Lock()
	defer t.naming.Unlock()
	if err := e.disk.rename(temp, e.path()); err != nil {
		return err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.fresh, e.TrashKey)
	return nil
}

// find returns what the trash has under the key.
func (t *trash) find(key TrashKey) (Trashed, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	e, ok := t.held[key]
	return e, ok
}

// Keep puts a copy of the first size bytes of the object into the trash of the family. It
// is durable when Keep returns nil; the object itself does not change. The error is
// sheep.ErrNotSupported if the trash is switched off.
func (d *Disks) Keep(id sheep.ObjectID, size uint32, family sheep.FamilyID, current sheep.Epoch) error {
	o, err := d.lockObject(id)
	if err != nil {
		return err
	}
	defer d.unlockObject(o)
	if d.trash.keep == 0 {
		return fmt.Errorf("keep %v: %w: this node has no trash", id, sheep.ErrNotSupported)
	}
	f, err := d.openWhole(o)
	if err != nil {
		return failure("keep", id, err)
	}
	if err := d.admitNew(f.disk, id, 0); err != nil {
		return fmt.Errorf("keep %v: %w", id, err)
	}
	e := Trashed{TrashKey{family, id}, current, time.Now().UnixNano(), f.disk, wholeCopy}
	old, twice := d.trash.find(e.TrashKey)
	if err := d.copyToTrash(e, Copy{ID: id, Size: size, Epoch: current}, f, min(size, o.size)); err != nil {
		return failure("keep", id, err)
	}
	if twice && old != e { // left by a failed deletion
		return old.disk.fs.Remove(old.path())
	}
	return nil
}

// copyToTrash durably makes the file c for the entry e, with the first n bytes of from.
func (d *Disks) copyToTrash(e Trashed, c Copy, from vfs.File, n uint32) error {
	k := e.disk
	f, temp, err := d.makeSyncedFile(k, c, func(to vfs.File) error { return copySparse(to, from, int64(n)) })
	if err != nil {
		return err
	}
	if err := k.rename(temp, e.path()); isMissing(err) { // of the trash directory, not of the object
		return d.abandon(f, temp, fmt.Errorf("%w: %v", sheep.ErrIO, err))
	} else if err != nil {
		return d.abandon(f, temp, err)
	}
	d.trash.add(e, false)
	return errors.Join(f.Close(), k.fs.SyncDir(k.private(trashDir)))
}

// copySparse copies the first n bytes of a file into an empty one.
func copySparse(to vfs.File, from io.ReaderAt, n int64) error {
	buf := make([]byte, min(n, vfs.PieceSize))
	for off := int64(0); off < n; off += int64(len(buf)) {
		buf = buf[:min(int64(len(buf)), n-off)]
		if _, err := from.ReadAt(buf, off); err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		if err := writeSparse(to, buf, off); err != nil {
			return err
		}
	}
	return nil
}
