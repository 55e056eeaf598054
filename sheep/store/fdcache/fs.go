package fdcache

import (
	"cmp"
	"errors"
	"maps"
	"os"
	"slices"
	"sync"
	"sync/atomic"

	"sheepdog/sheep/store/vfs"
)

// Wrap returns fs with files whose descriptors belong to c. A file that is opened during its
// rename or removal may get lost.
func (c *Cache) Wrap(fs vfs.FS) vfs.FS {
	return &cachedFS{FS: fs, cache: c, named: make(map[string][]*file), changed: make(map[*file]bool)}
}

type cachedFS struct {
	vfs.FS
	cache *Cache

	syncing sync.Mutex    // held during SyncAll
	victims atomic.Uint32 // changed files that have lost their descriptors

	mu      sync.Mutex         // taken after a file's mutex
	named   map[string][]*file // guarded by mu; the open files
	changed map[*file]bool     // guarded by mu; those with changes that no sync has covered
}

func (s *cachedFS) Open(name string, flag int) (vfs.File, error) {
	fd, err := s.FS.Open(name, flag)
	if err != nil {
		return nil, err
	}
	f := &file{fs: s, fd: fd, referenced: true}
	s.setName(f, name)
	s.cache.add(f)
	s.cache.trim()
	return f, nil
}

// Close also takes the descriptors of the open files, without a sync. Each later call on such a
// file has the error of FS.Open.
func (s *cachedFS) Close() error {
	s.mu.Lock()
	files := slices.Concat(slices.Collect(maps.Values(s.named))...)
	s.mu.Unlock()
	for _, f := range files {
		f.mu.Lock()
		if f.fd != nil && !f.closed {
			s.cache.remove(f)
			_ = f.fd.Close() // calls that use it end with an error
			f.fd = nil
		}
		f.mu.Unlock()
	}
	return s.FS.Close()
}

func (s *cachedFS) Remove(name string) error {
	return s.changeName(name, "", func() error { return s.FS.Remove(name) })
}

func (s *cachedFS) Rename(from, to string) error {
	return s.changeName(from, to, func() error {
		return s.changeName(to, "", func() error { return s.FS.Rename(from, to) })
	})
}

// changeName runs change, which gives the file from the name to, or no name. The file has a
// descriptor meanwhile, and without a name until it is closed.
func (s *cachedFS) changeName(from, to string, change func() error) error {
	s.mu.Lock()
	files := slices.Clone(s.named[from])
	s.mu.Unlock()
	var err error
	files = slices.DeleteFunc(files, func(f *file) bool {
		_, failure := f.acquire()
		if to != "" && !errors.Is(failure, os.ErrClosed) && !errors.Is(failure, ErrLost) {
			err = cmp.Or(err, failure) // the file would miss its new name
		}
		return failure != nil
	})
	if err == nil {
		err = change()
	}
	for _, f := range files {
		f.mu.Lock()
		if err == nil && !f.closed {
			s.setName(f, to)
		}
		if f.name != "" {
			f.users--
		}
		f.mu.Unlock()
	}
	return err
}

// setName files f under name, or under none. The caller holds f.mu, or has just made f.
func (s *cachedFS) setName(f *file, name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if others := slices.DeleteFunc(s.named[f.name], func(other *file) bool { return other == f }); len(others) > 0 {
		s.named[f.name] = others
	} else {
		delete(s.named, f.name)
	}
	if f.name = name; name != "" {
		s.named[name] = append(s.named[name], f)
	}
}
