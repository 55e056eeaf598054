// Package tombstone remembers which objects a store has removed.
//
// A removal leaves a tombstone: the object's id and the epoch of the removal. It proves
// the removal to a node that returns with a copy. The tombstone expires when the cluster
// is healed for its epoch. Every copy that missed the removal is then older than the
// healed epoch.
//
// The journal has the latest removals, the file "removed.list" the others, one
// per line. A tombstone of an object that has a file is void: the object was
// made again.
package tombstone

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"sheepdog/sheep"
	"sheepdog/sheep/store/storedir"
	"sheepdog/sheep/store/vfs"
)

// A Set has the tombstones of a store. All methods may be called concurrently.
type Set struct {
	dir *storedir.Dir // set once

	mu      sync.Mutex // guards the following; its holder takes no other lock
	epochs  map[sheep.ObjectID]sheep.Epoch
	changed bool        // the file is outdated
	healed  sheep.Epoch // only removals after this epoch leave tombstones
}

// NewSet returns an empty set whose file is in dir.
func NewSet(dir *storedir.Dir) *Set {
	return &Set{dir: dir, epochs: make(map[sheep.ObjectID]sheep.Epoch)}
}

// Load adds the tombstones of the file.
func (s *Set) Load() error {
	b, err := vfs.ReadFile(s.dir.FS, storedir.RemovedFile, 1<<30)
	if err != nil {
		return vfs.IgnoreMissing(err)
	}
	for line := range strings.Lines(string(b)) {
		name, number, _ := strings.Cut(strings.TrimSuffix(line, "\n"), " ")
		id, err := sheep.ParseObjectID(name)
		var epoch sheep.Epoch
		if err == nil {
			_, err = fmt.Sscan(number, &epoch)
		}
		if err != nil {
			return fmt.Errorf("%s: %q: %w", storedir.RemovedFile, line, err)
		}
		s.Add(id, epoch)
	}
	return nil
}

// Add leaves a tombstone and returns true. If the cluster is healed for epoch, it
// clears any older tombstone instead.
func (s *Set) Add(id sheep.ObjectID, epoch sheep.Epoch) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if epoch <= s.healed {
		s.delete(id)
		return false
	}
	s.epochs[id], s.changed = epoch, true
	return true
}

// Delete takes away the tombstone of an object.
func (s *Set) Delete(id sheep.ObjectID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.delete(id)
}

func (s *Set) delete(id sheep.ObjectID) {
	if _, ok := s.epochs[id]; ok {
		delete(s.epochs, id)
		s.changed = true
	}
}

// Of returns the epoch of the object's tombstone, or 0.
func (s *Set) Of(id sheep.ObjectID) sheep.Epoch {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.epochs[id]
}

// Inodes returns the tombstones of inodes.
func (s *Set) Inodes() map[sheep.ObjectID]sheep.Epoch {
	s.mu.Lock()
	defer s.mu.Unlock()
	inodes := make(map[sheep.ObjectID]sheep.Epoch)
	for id, e := range s.epochs {
		if id.Kind() == sheep.KindInode {
			inodes[id] = e
		}
	}
	return inodes
}

// Expire drops the tombstones up to epoch, for which the cluster is healed.
func (s *Set) Expire(epoch sheep.Epoch) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.healed = epoch
	before := len(s.epochs)
	maps.DeleteFunc(s.epochs, func(_ sheep.ObjectID, e sheep.Epoch) bool { return e <= epoch })
	s.changed = s.changed || len(s.epochs) != before
}

// Clear forgets all tombstones and the healed epoch. The caller removes the file.
func (s *Set) Clear() {
	s.mu.Lock()
	defer s.mu.Unlock()
	clear(s.epochs)
	s.healed = 0
}

// Save replaces the file, if the tombstones have changed. It takes them before it calls
// syncNames, so that this sync covers every creation that has cleared one. Calls must not overlap.
func (s *Set) Save(syncNames func() error) error {
	var epochs map[sheep.ObjectID]sheep.Epoch
	s.mu.Lock()
	if s.changed {
		epochs, s.changed = maps.Clone(s.epochs), false
	}
	s.mu.Unlock()
	if err := syncNames(); err != nil || epochs == nil {
		return err
	}
	var lines strings.Builder
	for _, id := range slices.Sorted(maps.Keys(epochs)) {
		fmt.Fprintf(&lines, "%v %d\n", id, epochs[id])
	}
	return s.dir.ReplaceFile(storedir.RemovedFile, []byte(lines.String()))
}
