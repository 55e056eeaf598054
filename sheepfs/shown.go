package sheepfs

import (
	"context"
	"maps"
	"slices"
	"sync"
	"syscall"
)

// maxShown bounds how many volumes may be shown by hand.
const maxShown = 1 << 16

// shown holds the names that users have written to vdi/mount.
type shown struct {
	mu    sync.Mutex
	names map[string]bool // guarded by mu
}

// list returns the names of the volumes, in order.
func (s *shown) list() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Sorted(maps.Keys(s.names))
}

func (s *shown) add(name string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.names == nil {
		s.names = make(map[string]bool)
	}
	if len(s.names) >= maxShown {
		return refuse(syscall.ENOSPC, "%d volumes are mounted", maxShown)
	}
	s.names[name] = true
	return nil
}

// remove reports whether the volume was shown.
func (s *shown) remove(name string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	was := s.names[name]
	delete(s.names, name)
	return was
}

// mountVolume adds NAME, NAME@TAG or NAME:ID to the listed volumes. It is idempotent.
func (t *FS) mountVolume(ctx context.Context, line string) error {
	if err := checkVolume(line); err != nil {
		return err
	}
	if _, _, err := t.resolve(ctx, line); err != nil {
		return err
	}
	return t.shown.add(line)
}

// unmountVolume undoes mountVolume. Open files stay usable.
func (t *FS) unmountVolume(_ context.Context, line string) error {
	if !t.shown.remove(line) {
		return refuse(syscall.EINVAL, "%q is not mounted", line)
	}
	return nil
}

// checkVolume refuses names that no file in the directory of volumes can have.
func checkVolume(name string) error {
	switch {
	case name == "":
		return refuse(syscall.EINVAL, "the name is empty")
	case !fileName(name):
		return refuse(syscall.EINVAL, "no file can have the name %q", name)
	}
	return nil
}
