package vfs

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"

	"golang.org/x/sys/unix"
)

// A fileSystem implements FS.SyncAll with syncfs(2). For files with one dirty block each, that
// takes a fifth of the processor time of their own syncs.
type fileSystem struct {
	top osFile // stays open: syncfs reports the failures since its descriptor was opened

	mu  sync.Mutex
	err error // guarded by mu; final, because the kernel reports a failure only once
}

func newFileSystem(top osFile) *fileSystem {
	s := &fileSystem{top: top}
	if !syncfsIsReliable(top) {
		s.err = errors.ErrUnsupported
	}
	return s
}

// syncfsIsReliable reports whether syncfs promises what fsync does. Linux before 5.17 drops
// errors, and FUSE may not pass the call on.
func syncfsIsReliable(dir osFile) bool {
	var kernel unix.Utsname
	st, err := dir.statFS()
	if err != nil || unix.Uname(&kernel) != nil || st.Type != unix.EXT4_SUPER_MAGIC && st.Type != unix.XFS_SUPER_MAGIC {
		return false
	}
	var major, minor int
	_, err = fmt.Sscanf(unix.ByteSliceToString(kernel.Release[:]), "%d.%d", &major, &minor)
	return err == nil && (major > 5 || major == 5 && minor >= 17)
}

func (f osFile) statFS() (st unix.Statfs_t, err error) {
	err = f.control("fstatfs", func(fd int) error { return unix.Fstatfs(fd, &st) })
	return st, err
}

func (s *fileSystem) SyncAll(maxDirty int64) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err != nil {
		return s.err
	}
	if dirty, err := dirtyMemory(); err != nil || dirty > maxDirty {
		return errors.ErrUnsupported
	}
	if s.err = s.top.control("syncfs", unix.Syncfs); s.err == nil {
		s.err = s.top.Sync() // ext4 without a journal writes its inodes after it has flushed the device
	}
	return s.err
}

// dirtyMemory returns the bytes that the machine has yet to write to any disk.
func dirtyMemory() (int64, error) {
	b, err := os.ReadFile("/proc/meminfo")
	if err != nil {
		return 0, err
	}
	var kiB int64
	_, rest, _ := strings.Cut(string(b), "\nDirty:")
	_, err = fmt.Sscan(rest, &kiB)
	return kiB << 10, err
}
