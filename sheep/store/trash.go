package store

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/store/vfs"
)

// What was deleted with its VDI stays recoverable for a while. Store.Trash removes an
// object as Store.Remove does, but renames the file into the directory "trash" instead
// of unlinking it. For the journal, its replay and everything that asks for objects both
// are the same: the object is gone, and nothing comes back from the trash by itself.
//
// A removal does not wait for the file to be synced. Until that is done the name of the
// file ends in ".tmp", and a start after a crash removes it: so the trash never has half of an
// object. A power failure soon after a removal may also leave the old name. The replay then
// removes the file for good: it cannot know that the file is still what was deleted.
//
// The name of a file in the trash has all that is known of it:
//
//	family (16 hexadecimal digits) . object . epoch (8) . nanoseconds since 1970 (16)
//
// The space of the trash counts as free. The oldest file goes first as soon as space is
// needed, but not what somebody restores: his own writes would push it out. When the trash
// fails, objects are removed without it.

// DefaultTrash is how long the trash keeps what was deleted.
const DefaultTrash = 24 * time.Hour

// trashLook is how often it is looked whether something was kept for long enough.
const trashLook = time.Minute

// restoring is how long a family is spared after somebody has asked for its objects.
const restoring = time.Minute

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
	Epoch   sheep.Epoch // by which the copy is current
	Removed int64       // when it came to the trash, in nanoseconds since 1970

	part part
}

func (t Trashed) path() string {
	return fmt.Sprintf("%s/%016x.%v.%08x.%016x", trashDir, uint64(t.Family), t.part.name(t.ID), uint32(t.Epoch), t.Removed)
}

// parseTrashed returns what the name of a file in the trash says.
func parseTrashed(name string) (t Trashed, ok bool) {
	parts := strings.Split(name, ".")
	if len(parts) != 4 {
		return t, false
	}
	family, err1 := strconv.ParseUint(parts[0], 16, 64)
	id, p, ok := parseName(parts[1])
	epoch, err2 := strconv.ParseUint(parts[2], 16, 32)
	removed, err3 := strconv.ParseInt(parts[3], 16, 64)
	t = Trashed{TrashKey{sheep.FamilyID(family), id}, sheep.Epoch(epoch), removed, p}
	return t, ok && errors.Join(err1, err2, err3) == nil && t.path() == trashDir+"/"+name
}

// trash is what the store knows of its trash.
type trash struct {
	keep time.Duration // set once; 0 if nothing is kept

	wake   chan struct{} // buffered; there is something to sync
	making sync.Mutex    // held while the trash makes room, so that it gives no more than is needed
	naming sync.Mutex    // held while a file is looked up, gets its final name or is removed

	mu      sync.Mutex
	held    map[TrashKey]Trashed // guarded by mu
	oldest  []Trashed            // all of held and some that are gone, by age; guarded by mu
	fresh   map[TrashKey]Trashed // those whose files may not be synced; guarded by mu
	renamed bool                 // files came here since the last sync of the directory; guarded by mu

	asked map[sheep.FamilyID]time.Time // when somebody asked for objects of the family; guarded by mu
}

// openTrash finds out what the trash has. The store opens without it, too.
func (s *Store) openTrash() {
	s.trash.keep = max(s.cfg.Trash, 0)
	s.trash.held = make(map[TrashKey]Trashed)
	s.trash.fresh = make(map[TrashKey]Trashed)
	s.trash.asked = make(map[sheep.FamilyID]time.Time)
	s.trash.wake = make(chan struct{}, 1)
	if err := s.loadTrash(); err != nil {
		s.log.Warn("the trash cannot be read", "err", err)
	}
}

func (s *Store) loadTrash() error {
	if err := s.fs.Mkdir(trashDir); err != nil {
		return err
	}
	names, err := s.fs.List(trashDir)
	if err != nil {
		return err
	}
	t := &s.trash
	for _, name := range names {
		if strings.HasSuffix(name, tempSuffix) {
			err = errors.Join(err, s.fs.Remove(trashDir+"/"+name))
			continue
		}
		e, ok := parseTrashed(name)
		if !ok {
			continue // nothing of ours
		}
		if old, twice := t.held[e.TrashKey]; twice { // a crash came while one took the place of the other
			if e.Removed < old.Removed {
				e, old = old, e
			}
			err = errors.Join(err, s.fs.Remove(old.path()))
		}
		t.held[e.TrashKey] = e
	}
	t.oldest = slices.SortedFunc(maps.Values(t.held), func(a, b Trashed) int {
		return cmp.Or(cmp.Compare(a.Removed, b.Removed), a.compare(b.TrashKey))
	})
	return err
}

// Trash is Remove, but keeps the copy in the trash of the family if it can. The copy is
// as good as one that was last written in the epoch current; 0 says that only its own
// write epoch tells.
func (s *Store) Trash(id sheep.ObjectID, epoch sheep.Epoch, family sheep.FamilyID, current sheep.Epoch) (Commit, error) {
	return s.remove(id, epoch, func(o *object) error {
		if err := s.moveToTrash(o, family, current); err != nil {
			s.log.Debug("a removed object is not kept in the trash", "oid", id, "err", err)
			return s.unlink(o)
		}
		return nil
	})
}

// errNotKept says that the trash does not take an object.
var errNotKept = errors.New("the trash has the object, or keeps nothing")

// moveToTrash moves the file of o, whose mutex the caller holds, to the trash. After an
// error it is where it was.
func (s *Store) moveToTrash(o *object, family sheep.FamilyID, current sheep.Epoch) error {
	key := TrashKey{family, o.id}
	// What a crash has brought back, and is removed again, may not be what was deleted.
	if _, held := s.trash.find(key); held || s.trash.keep == 0 {
		return errNotKept
	}
	if s.table.isBad(o.id) {
		return errBad
	}
	if current == 0 {
		if _, err := s.openObject(o); err != nil {
			return err
		}
		current = o.epoch
	}
	f, _, err := s.snapshot(o)
	if err != nil {
		return err
	}
	if f != nil && f.strip != nil {
		if err := s.saveLabel(f); err != nil {
			s.spoil(o, f, err)
			return err
		}
	}
	e, fresh := Trashed{key, current, time.Now().UnixNano(), s.parts.of(o.id)}, f != nil
	name := e.path()
	if fresh {
		name += tempSuffix
	}
	if err := s.fs.Rename(s.objectPath(o.id), name); err != nil {
		return err
	}
	s.trash.add(e, fresh)
	return nil
}

// add notes that e is in the trash, and is to be synced if it is fresh.
func (t *trash) add(e Trashed, fresh bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.held[e.TrashKey] = e
	t.oldest = append(t.oldest, e)
	t.renamed = true
	if !fresh {
		return
	}
	t.fresh[e.TrashKey] = e
	select {
	case t.wake <- struct{}{}:
	default:
	}
}

// pathOf returns the present name of the file of e. It is that as long as the caller
// holds naming.
func (t *trash) pathOf(e Trashed) string {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.fresh[e.TrashKey] == e {
		return e.path() + tempSuffix
	}
	return e.path()
}

// settleTrash syncs what is fresh in the trash, and gives it its final name.
func (s *Store) settleTrash() {
	t := &s.trash
	t.mu.Lock()
	fresh := slices.Collect(maps.Values(t.fresh))
	t.mu.Unlock()
	var wg sync.WaitGroup
	for part := range slices.Chunk(fresh, len(fresh)/syncWorkers+1) {
		wg.Go(func() {
			for _, e := range part {
				if err := s.settleTrashed(e); err != nil {
					s.log.Debug("an object in the trash is lost", "oid", e.ID, "err", errors.Join(err, s.dropTrash(e)))
				}
			}
		})
	}
	wg.Wait()
}

func (s *Store) settleTrashed(e Trashed) error {
	if err := s.enter(); err != nil {
		return err
	}
	defer s.leave()
	temp := e.path() + tempSuffix
	f, err := s.fs.Open(temp, 0)
	if err != nil {
		return err
	}
	if err := errors.Join(f.Sync(), f.Close()); err != nil {
		return err
	}
	t := &s.trash
	t.naming.Lock()
	defer t.naming.Unlock()
	if err := s.fs.Rename(temp, e.path()); err != nil {
		return err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.fresh, e.TrashKey)
	t.renamed = true
	return nil
}

// syncTrash makes durable which files are in the trash. The store calls it before it
// makes durable that they have left the object directory.
func (s *Store) syncTrash() {
	t := &s.trash
	t.mu.Lock()
	renamed := t.renamed
	t.renamed = false
	t.mu.Unlock()
	if !renamed {
		return
	}
	if err := s.fs.SyncDir(trashDir); err != nil {
		s.log.Warn("a power failure may empty the trash: its directory cannot be synced", "err", err)
	}
}

// find returns what the trash has under the key.
func (t *trash) find(key TrashKey) (Trashed, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	e, ok := t.held[key]
	return e, ok
}

// Keep puts a copy of the first size bytes of the object into the trash of the family.
// It is durable when Keep returns nil; the object itself does not change.
func (s *Store) Keep(id sheep.ObjectID, size uint32, family sheep.FamilyID, current sheep.Epoch) error {
	o, err := s.lockObject(id)
	if err != nil {
		return err
	}
	defer s.unlockObject(o)
	if s.trash.keep == 0 {
		return fmt.Errorf("keep %v: %w: this node has no trash", id, sheep.ErrNotSupported)
	}
	f, err := s.openWhole(o)
	if err != nil {
		return failure("keep", id, err)
	}
	if err := s.admitNew(id, 0); err != nil {
		return fmt.Errorf("keep %v: %w", id, err)
	}
	copied, temp, err := s.makeFile(Copy{ID: id, Size: size, Epoch: current}, func(to vfs.File) error {
		if err := copySparse(to, f, int64(min(size, o.size))); err != nil {
			return err
		}
		return to.Sync()
	})
	if err == nil {
		err = copied.Close()
	}
	if err != nil {
		return failure("keep", id, err)
	}
	e := Trashed{TrashKey{family, id}, current, time.Now().UnixNano(), wholeCopy}
	old, twice := s.trash.find(e.TrashKey)
	if err := s.fs.Rename(temp, e.path()); err != nil {
		return failure("keep", id, errors.Join(nameless(err), s.fs.Remove(temp)))
	}
	s.trash.add(e, false)
	if err := s.fs.SyncDir(trashDir); err != nil {
		return failure("keep", id, err)
	}
	if twice && old != e { // of a deletion that has failed
		return s.fs.Remove(old.path())
	}
	return nil
}

// copySparse copies the first n bytes of a file into an empty one.
func copySparse(to, from vfs.File, n int64) error {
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

// Trashed returns at most limit objects in the trash, inodes only if it is told so, in
// the order of their keys, from the key from on. Who asks for all objects of a family is
// about to restore them.
func (s *Store) Trashed(from TrashKey, inodes bool, limit int) []Trashed {
	t := &s.trash
	var list []Trashed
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
	slices.SortFunc(list, func(a, b Trashed) int { return a.compare(b.TrashKey) })
	return list[:min(len(list), limit)]
}

// KeptFor returns how long the trash keeps an object at most.
func (s *Store) KeptFor() time.Duration { return s.trash.keep }

// ReadTrash fills p from offset off of an object in the trash. What lies past its end
// reads as zero.
func (s *Store) ReadTrash(key TrashKey, p []byte, off uint32) error {
	if err := s.enter(); err != nil {
		return err
	}
	defer s.leave()
	e, ok := s.trash.find(key)
	if !ok {
		return fmt.Errorf("object %v is not in the trash: %w", key.ID, sheep.ErrNoObject)
	}
	if key.ID.Kind() == sheep.KindData {
		s.trash.ask(key.Family)
	}
	f, err := s.openTrashed(e)
	if err != nil {
		return failure("read from the trash", key.ID, err)
	}
	defer f.Close()
	n, err := f.ReadAt(p, int64(off))
	if err != nil && !errors.Is(err, io.EOF) {
		return failure("read from the trash", key.ID, err)
	}
	clear(p[n:])
	return nil
}

func (s *Store) openTrashed(e Trashed) (vfs.File, error) {
	s.trash.naming.Lock()
	defer s.trash.naming.Unlock()
	return s.fs.Open(s.trash.pathOf(e), 0)
}

// TrashedStrip returns the label and the size in bytes of a strip in the trash. The error is
// sheep.ErrNoObject if the trash has nothing or a whole copy under the key.
func (s *Store) TrashedStrip(key TrashKey) (label sheep.StripLabel, size uint32, err error) {
	if err := s.enter(); err != nil {
		return label, 0, err
	}
	defer s.leave()
	e, ok := s.trash.find(key)
	if !ok || e.part == wholeCopy {
		return label, 0, fmt.Errorf("no strip of %v is in the trash: %w", key.ID, sheep.ErrNoObject)
	}
	f, err := s.openTrashed(e)
	if err != nil {
		return label, 0, failure("read from the trash", key.ID, err)
	}
	defer f.Close()
	n, err := f.Size()
	if err == nil {
		label, _, err = s.readLabel(f, e.part)
	}
	if err != nil {
		return label, 0, failure("read from the trash", key.ID, err)
	}
	return label, uint32(n), nil
}

// PurgeTrash gives back the space of those of the objects that are in the trash.
func (s *Store) PurgeTrash(keys []TrashKey) error {
	if err := s.enter(); err != nil {
		return err
	}
	defer s.leave()
	for _, key := range keys {
		e, ok := s.trash.find(key)
		if !ok {
			continue
		}
		if err := s.dropTrash(e); err != nil {
			return failure("purge", key.ID, err)
		}
	}
	return nil
}

// dropTrash removes a file of the trash. Should that fail, the file is forgotten all the
// same until the store is opened again: it must not hold up the others.
func (s *Store) dropTrash(e Trashed) error {
	t := &s.trash
	t.naming.Lock()
	defer t.naming.Unlock()
	err := s.fs.Remove(t.pathOf(e))
	if isMissing(err) { // somebody else has emptied the directory
		err = nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.held[e.TrashKey] == e {
		delete(t.held, e.TrashKey)
		delete(t.fresh, e.TrashKey)
	}
	if len(t.oldest) > 2*len(t.held)+1000 {
		t.oldest = slices.DeleteFunc(t.oldest, func(e Trashed) bool { return t.held[e.TrashKey] != e })
	}
	return err
}

// forget notes that nothing is there any more.
func (t *trash) forget() {
	t.mu.Lock()
	defer t.mu.Unlock()
	clear(t.held)
	clear(t.fresh)
	t.oldest = nil
}

// ask notes that somebody restores objects of the family.
func (t *trash) ask(family sheep.FamilyID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.asked[family] = time.Now()
}

// next returns the oldest of the trash that nobody restores.
func (t *trash) next() (Trashed, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.asked, func(_ sheep.FamilyID, at time.Time) bool { return time.Since(at) >= restoring })
	gone := func(e Trashed) bool { return t.held[e.TrashKey] != e }
	for len(t.oldest) > 0 && gone(t.oldest[0]) {
		t.oldest = t.oldest[1:]
	}
	for _, e := range t.oldest {
		if _, spared := t.asked[e.Family]; !spared && !gone(e) {
			return e, true
		}
	}
	return Trashed{}, false
}

// trashLoop syncs what comes to the trash, and gives back the space of what was kept for
// long enough.
func (s *Store) trashLoop() {
	look := time.NewTicker(trashLook)
	defer look.Stop()
	for {
		s.expire()
		select {
		case <-s.stop:
			s.settleTrash()
			return
		case <-s.trash.wake:
			s.settleTrash()
		case <-look.C:
		}
	}
}

func (s *Store) expire() {
	for s.enter() == nil {
		e, ok := s.trash.next()
		old := ok && (s.trash.keep == 0 || time.Since(time.Unix(0, e.Removed)) >= s.trash.keep)
		if old {
			if err := s.dropTrash(e); err != nil {
				s.log.Error("an object in the trash cannot be removed", "oid", e.ID, "err", err)
			}
		}
		s.leave()
		select {
		case <-s.stop:
			return
		default:
		}
		if !old {
			return
		}
	}
}

// trashed returns how many bytes of the disk the trash has.
func (s *Store) trashed() uint64 {
	s.trash.mu.Lock()
	empty := len(s.trash.held) == 0
	s.trash.mu.Unlock()
	if empty {
		return 0
	}
	used, err := s.fs.Used(trashDir)
	if err != nil {
		s.log.Error("the space of the trash is not known", "err", err)
	}
	return used
}

// yieldTrash gives back n bytes of the disk, or all that the trash has, the oldest
// first. It reports whether it has given anything.
func (s *Store) yieldTrash(n uint64) bool {
	given, objects := uint64(0), 0
	for given < n {
		e, ok := s.trash.next()
		if !ok {
			break
		}
		used, err := s.fs.Used(s.trash.pathOf(e))
		if isMissing(err) {
			used, err = 0, nil
		}
		if err = errors.Join(err, s.dropTrash(e)); err != nil {
			s.log.Error("an object in the trash cannot be removed", "oid", e.ID, "err", err)
			continue
		}
		given += used
		objects++
	}
	if objects > 0 {
		s.log.Debug("the disk needs the room: the oldest of the trash was removed", "objects", objects, "MiB", given>>20)
	}
	return objects > 0
}
