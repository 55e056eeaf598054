package vfs

import (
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
		_                  [4]uint64
	}
}

// allocated reports whether extents cover the bytes [off, end) of a file, written or not. On
// a file system that shows no extents, the whole file must be allocated.
func allocated(fd int, off, end int64) bool {
	for off < end {
		m := fiemap{start: uint64(off), length: uint64(end - off), room: 1}
		if _, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(fd), fiemapRequest, uintptr(unsafe.Pointer(&m))); errno != 0 {
			var stat unix.Stat_t
			return unix.Fstat(fd, &stat) == nil && end <= stat.Size && stat.Blocks*512 >= stat.Size
		}
		next := int64(m.extent.logical + m.extent.length)
		if m.mapped == 0 || int64(m.extent.logical) > off || next <= off {
			return false
		}
		off = next
	}
	return true
}
