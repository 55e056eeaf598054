package vfs

import (
	"errors"
	"fmt"
	"io"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// ErrLocked means that another process holds the lock file.
var ErrLocked = errors.New("locked by another process")

// The permissions of new files and directories are those of C Sheepdog.
const (
	fileMode = 0o640
	dirMode  = 0o750
)

type osFS struct {
	root *os.Root
	*fileSystem
}

func (s osFS) Open(name string, flag int) (File, error) {
	if flag == 0 {
		if f, err := s.openExisting(name); err == nil {
			return f, nil
		} else if errors.Is(err, unix.ENOENT) { // every creation looks for the file first
			return nil, &os.PathError{Op: "openat", Path: name, Err: unix.ENOENT}
		}
	}
	f, err := s.root.OpenFile(name, os.O_RDWR|unix.O_NONBLOCK|flag, fileMode) // spares package os four calls of fcntl
	if err != nil {
		return nil, err
	}
	return osFile{f}, nil
}

// openExisting opens a file in two system calls, where os.Root takes five. A store with more
// objects than descriptors does that for most writes. Linux has openat2 since 5.6.
func (s osFS) openExisting(name string) (File, error) {
	var fd int
	err := s.top.control("openat2", func(top int) (err error) {
		fd, err = unix.Openat2(top, name, &unix.OpenHow{Flags: unix.O_RDWR | unix.O_CLOEXEC, Resolve: unix.RESOLVE_BENEATH})
		return err
	})
	if err != nil {
		return nil, err
	}
	return osFile{os.NewFile(uintptr(fd), s.root.Name()+"/"+name)}, nil
}

func (s osFS) Mkdir(name string) error {
	err := s.root.Mkdir(name, dirMode)
	if errors.Is(err, os.ErrExist) {
		return nil
	}
	return err
}

func (s osFS) Remove(name string) error          { return s.root.Remove(name) }
func (s osFS) Rename(from, to string) error      { return s.root.Rename(from, to) }
func (s osFS) Close() error                      { return errors.Join(s.top.Close(), s.root.Close()) }
func (s osFS) dir(name string) (*os.File, error) { return s.root.Open(name) }

func (s osFS) List(name string) ([]string, error) {
	d, err := s.dir(name)
	if err != nil {
		return nil, err
	}
	defer d.Close()
	return d.Readdirnames(-1)
}

func (s osFS) Exists(name string) (bool, error) {
	_, err := s.root.Lstat(name)
	if errors.Is(err, os.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

func (s osFS) SyncDir(name string) error {
	d, err := s.dir(name)
	if err != nil {
		return err
	}
	defer d.Close()
	return d.Sync()
}

func (s osFS) DirAttr(dir, name string) ([]byte, error) {
	d, err := s.dir(dir)
	if err != nil {
		return nil, err
	}
	defer d.Close()
	return osFile{d}.Attr(name)
}

func (s osFS) SetDirAttr(dir, name string, value []byte) error {
	d, err := s.dir(dir)
	if err != nil {
		return err
	}
	defer d.Close()
	return osFile{d}.SetAttr(name, value)
}

func (s osFS) Space() (total, free uint64, err error) {
	st, err := s.top.statFS()
	return st.Blocks * uint64(st.Bsize), st.Bavail * uint64(st.Bsize), err
}

func (s osFS) Used(name string) (used uint64, err error) {
	info, err := s.root.Lstat(name)
	if err != nil {
		return 0, err
	}
	if !info.IsDir() {
		return uint64(info.Sys().(*syscall.Stat_t).Blocks) * 512, nil
	}
	d, err := s.dir(name)
	if err != nil {
		return 0, err
	}
	defer d.Close()
	names, failure := d.Readdirnames(-1)
	for _, name := range names {
		var st unix.Stat_t
		switch err := unix.Fstatat(int(d.Fd()), name, &st, unix.AT_SYMLINK_NOFOLLOW); {
		case err == nil && st.Mode&unix.S_IFMT == unix.S_IFREG:
			used += uint64(st.Blocks) * 512
		case err != nil && err != unix.ENOENT: // gone since it was listed
			failure = os.NewSyscallError("fstatat", err)
		}
	}
	return used, failure
}

// Lock takes an open file description lock. It conflicts with the record lock of C
// Sheepdog, and also with a second store in this process.
func (s osFS) Lock(name string) (io.Closer, error) {
	f, err := s.root.OpenFile(name, os.O_RDWR|os.O_CREATE, fileMode)
	if err != nil {
		return nil, err
	}
	lock := unix.Flock_t{Type: unix.F_WRLCK}
	err = unix.FcntlFlock(f.Fd(), unix.F_OFD_SETLK, &lock)
	if err == nil {
		return f, nil
	}
	f.Close()
	if err == unix.EAGAIN || err == unix.EACCES {
		return nil, ErrLocked
	}
	return nil, fmt.Errorf("lock %s: %w", name, err)
}

type osFile struct{ *os.File }

func (f osFile) Inode() (uint64, error) {
	var st unix.Stat_t
	err := f.control("fstat", func(fd int) error { return unix.Fstat(fd, &st) })
	return st.Ino, err
}

func (f osFile) Size() (int64, error) {
	info, err := f.Stat()
	if err != nil {
		return 0, err
	}
	return info.Size(), nil
}

// control runs call with the descriptor, which stays open meanwhile.
func (f osFile) control(name string, call func(fd int) error) error {
	raw, err := f.SyscallConn()
	if err != nil {
		return err
	}
	var inner error
	err = raw.Control(func(fd uintptr) {
		for inner = call(int(fd)); inner == unix.EINTR; {
			inner = call(int(fd))
		}
	})
	if err != nil {
		return os.NewSyscallError(name, os.ErrClosed) // Control fails for no other reason
	}
	return os.NewSyscallError(name, inner)
}

func (f osFile) DataSync() error {
	return f.control("fdatasync", unix.Fdatasync)
}

func (f osFile) Allocate(size int64) error {
	err := f.control("fallocate", func(fd int) error { return unix.Fallocate(fd, 0, 0, size) })
	if !errors.Is(err, unix.EOPNOTSUPP) {
		return err
	}
	if err := f.Truncate(size); err != nil {
		return err
	}
	return writeZeroes(f, 0, size)
}

func (f osFile) Reserve(off, n int64) error {
	err := f.control("fallocate", func(fd int) error { return unix.Fallocate(fd, unix.FALLOC_FL_KEEP_SIZE, off, n) })
	if err == nil || errors.Is(err, unix.EOPNOTSUPP) {
		return nil
	}
	if dense, _ := f.Dense(off, n); dense { // a full disk may refuse even a call that needs nothing
		return nil
	}
	return err
}

func (f osFile) Punch(off, n int64) error {
	err := f.control("fallocate", func(fd int) error {
		return unix.Fallocate(fd, unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, off, n)
	})
	if errors.Is(err, unix.EOPNOTSUPP) {
		return writeZeroes(f, off, n)
	}
	return err
}

func (f osFile) Forget() error {
	return f.control("fadvise64", func(fd int) error { return unix.Fadvise(fd, 0, 0, unix.FADV_DONTNEED) })
}

func (f osFile) StartWriteback(off, n int64) error {
	// With a flag that waits, the call would take the error of a write-back from the next sync.
	return f.control("sync_file_range", func(fd int) error { return unix.SyncFileRange(fd, off, n, unix.SYNC_FILE_RANGE_WRITE) })
}

// writeZeroes stands in for punching a hole where the disk cannot do it.
func writeZeroes(f File, off, n int64) error {
	size, err := f.Size()
	if err != nil {
		return err
	}
	zero := make([]byte, min(n, 1<<20))
	for end := min(off+n, size); off < end; {
		m, err := f.WriteAt(zero[:min(int64(len(zero)), end-off)], off)
		if err != nil {
			return err
		}
		off += int64(m)
	}
	return nil
}

// maxAttr is the size of the largest attribute that Attr reads, in bytes.
const maxAttr = 4096

func (f osFile) Attr(name string) ([]byte, error) {
	var value [maxAttr]byte
	var n int
	err := f.control("fgetxattr", func(fd int) (err error) {
		n, err = unix.Fgetxattr(fd, name, value[:])
		return err
	})
	if errors.Is(err, unix.ENODATA) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return append([]byte{}, value[:n]...), nil
}

func (f osFile) SetAttr(name string, value []byte) error {
	return f.control("fsetxattr", func(fd int) error {
		return unix.Fsetxattr(fd, name, value, 0)
	})
}
