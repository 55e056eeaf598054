package vfs

import (
	"os"
	"unsafe"

	"golang.org/x/sys/unix"
)

// fiemapRequest is FS_IOC_FIEMAP, for which package unix has no call.
const fiemapRequest = 0xc020660b

// A fiemap is the kernel's struct fiemap with room for one extent.
type fiemap struct {
	start, length      uint64
	_, mapped, room, _ uint32
	extent             struct {
		logical, _, length uint64
		_                  [2]uint64
		flags              uint32
		_                  [3]uint32
	}
}

// extentShared is FIEMAP_EXTENT_SHARED.
const extentShared = 0x2000

// allocated reports whether extents of its own cover the bytes [off, end) of a file, written
// or not.
func allocated(fd int, off, end int64) (bool, error) {
	for off < end {
		m := fiemap{start: uint64(off), length: uint64(end - off), room: 1}
		if _, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(fd), fiemapRequest, uintptr(unsafe.Pointer(&m))); errno != 0 {
			return holeless(fd, off, end)
		}
		next := int64(m.extent.logical + m.extent.length)
		if m.mapped == 0 || int64(m.extent.logical) > off || next <= off || m.extent.flags&extentShared != 0 {
			return false, nil
		}
		off = next
	}
	return true, nil
}

// holeless is allocated for a file system that shows no extents. Space that Reserve has taken
// looks like a hole there, so it counts only if the whole file is allocated.
func holeless(fd int, off, end int64) (bool, error) {
	var stat unix.Stat_t
	if err := unix.Fstat(fd, &stat); err != nil || end > stat.Size {
		return false, err
	}
	hole, err := unix.Seek(fd, off, unix.SEEK_HOLE)
	return hole >= end || stat.Blocks*512 >= stat.Size, err
}

func (s osFS) Reflink(from, to string) error {
	source, err := s.root.Open(from)
	if err != nil {
		return err
	}
	defer source.Close()
	target, err := s.root.OpenFile(to, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer target.Close()
	err = unix.IoctlFileClone(int(target.Fd()), int(source.Fd()))
	if err == unix.EXDEV || err == unix.EINVAL || err == unix.ENOTTY {
		err = unix.EOPNOTSUPP
	}
	return os.NewSyscallError("ioctl FICLONE", err)
}
