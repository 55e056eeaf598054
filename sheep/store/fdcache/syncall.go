package fdcache

import (
	"errors"
	"maps"
	"math"
	"slices"
)

// One sync of the whole disk replaces those of at least MinSyncAll files. It may write
// dirtyPerFile bytes for each, which takes about as long as a file's own sync.
const (
	MinSyncAll   = 256
	dirtyPerFile = 64 << 10
)

// SyncAll implements vfs.FS, but only where it pays. The next Sync of a file that it has
// covered costs nothing.
func (s *cachedFS) SyncAll(maxDirty int64) error {
	s.syncing.Lock()
	defer s.syncing.Unlock()
	s.mu.Lock()
	files := slices.Collect(maps.Keys(s.changed))
	s.mu.Unlock()
	if len(files) < MinSyncAll {
		return errors.ErrUnsupported
	}
	changes := make([]uint64, len(files))
	eachUnlocked(files, func(i int, f *file) { changes[i] = f.changes })
	if err := s.FS.SyncAll(min(maxDirty, int64(len(files))*dirtyPerFile)); err != nil {
		return err
	}
	eachUnlocked(files, func(i int, f *file) {
		f.cover(changes[i])
		f.durable = f.durable || f.changes == changes[i] && f.users == 0
	})
	return nil
}

// syncNextVictims tries SyncAll for one in MinSyncAll changed victims. A try looks at every
// changed file, even if the disk then refuses.
func (s *cachedFS) syncNextVictims() {
	if s.victims.Add(1)%MinSyncAll == 0 {
		_ = s.SyncAll(math.MaxInt64) // each file's own sync remains
	}
}

// eachUnlocked calls fn with the files whose mutex it gets at once. The holder of a mutex may be
// waiting for SyncAll.
func eachUnlocked(files []*file, fn func(int, *file)) {
	for i, f := range files {
		if f.mu.TryLock() {
			fn(i, f)
			f.mu.Unlock()
		}
	}
}

// setChanged enters f into s.changed, or takes it out. The caller holds f.mu.
func (s *cachedFS) setChanged(f *file, changed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if changed {
		s.changed[f] = true
	} else {
		delete(s.changed, f)
	}
}
