package sheepfs

import (
	"context"
	"sync/atomic"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"sheepdog/sheep"
	"sheepdog/sheep/volume/blockdev"
)

// ioErrno returns the error number for I/O on an open volume. A deleted disk or a lost
// lock becomes EIO.
func ioErrno(err error) syscall.Errno {
	switch errno := errnoOf(err); errno {
	case 0, syscall.EINTR, syscall.EINVAL, syscall.ENOSPC, syscall.ENOMEM, syscall.EROFS, syscall.EOPNOTSUPP:
		return errno
	}
	return syscall.EIO
}

// A volumeHandle is one opened volume.
type volumeHandle struct {
	file  *volumeFile
	disk  openDisk
	write bool // it is one of the disk's writers

	writesBack bool // the kernel caches its writes, and may send them through another handle

	dirty atomic.Bool   // it has written since its last flush
	seen  atomic.Uint64 // faults of the disk that it has heard of
}

var (
	_ fs.FileReader    = (*volumeHandle)(nil)
	_ fs.FileWriter    = (*volumeHandle)(nil)
	_ fs.FileFsyncer   = (*volumeHandle)(nil)
	_ fs.FileFlusher   = (*volumeHandle)(nil)
	_ fs.FileReleaser  = (*volumeHandle)(nil)
	_ fs.FileAllocater = (*volumeHandle)(nil)
	_ fs.FileLseeker   = (*volumeHandle)(nil)
)

// Read reads what lies within the disk.
func (h *volumeHandle) Read(ctx context.Context, p []byte, off int64) (fuse.ReadResult, syscall.Errno) {
	ctx, cancel := h.file.tree.reading(ctx)
	defer cancel()
	n, err := h.within(ctx, off, len(p), false)
	if err == nil && n > 0 {
		err = h.disk.ReadAt(ctx, p[:n], uint64(off))
	}
	if err != nil {
		return nil, h.failed("read", err)
	}
	return fuse.ReadResultData(p[:n]), 0
}

// Write writes what lies within the disk. At its end there is no space.
func (h *volumeHandle) Write(ctx context.Context, p []byte, off int64) (uint32, syscall.Errno) {
	ctx, cancel := h.file.tree.changing(ctx)
	defer cancel()
	n, err := h.within(ctx, off, len(p), true)
	if err == nil && n > 0 {
		defer h.wrote()
		err = h.disk.WriteAt(ctx, p[:n], uint64(off), false)
	}
	switch {
	case err != nil:
		return 0, h.failed("write", err)
	case n < len(p) && h.writesBack: // the kernel takes a short write-back for a success
		h.file.kernel.overran(uint64(off) + uint64(len(p)))
		return 0, syscall.ENOSPC
	case n == 0 && len(p) > 0:
		return 0, syscall.ENOSPC
	}
	return uint32(n), 0
}

// wrote marks the handle dirty. It runs at the end of a write, because a flush that
// began earlier does not cover the write.
func (h *volumeHandle) wrote() {
	if !h.dirty.Load() {
		h.dirty.Store(true)
	}
}

// within returns how many of n bytes from off lie within the disk. Before it cuts a
// request short, it checks whether the disk has grown.
func (h *volumeHandle) within(ctx context.Context, off int64, n int, write bool) (int, error) {
	if err := h.disk.checkLock(write); err != nil {
		return 0, err
	}
	size := h.disk.Size()
	if uint64(off)+uint64(n) > size {
		var err error
		if size, err = h.disk.sizeNow(ctx); err != nil {
			return 0, err
		}
	}
	if uint64(off) >= size {
		return 0, nil
	}
	return int(min(uint64(n), size-uint64(off))), nil
}

// failed logs why a request has failed.
func (h *volumeHandle) failed(op string, err error) syscall.Errno {
	errno := ioErrno(err)
	if errno != 0 && errno != syscall.EINTR {
		h.file.tree.log.Warn("request failed", "op", op, "file", sheep.Printable("volume/"+h.file.name), "err", sheep.Printable(err.Error()))
	}
	return errno
}

// Fsync makes durable what was written.
func (h *volumeHandle) Fsync(ctx context.Context, _ uint32) syscall.Errno {
	ctx, cancel := h.file.tree.changing(ctx)
	defer cancel()
	h.dirty.Store(false)
	return h.failed("fsync", h.disk.sync(ctx, &h.seen))
}

// Flush runs at each close. It syncs the handle's writes, because close is the last call
// that can report their loss.
func (h *volumeHandle) Flush(ctx context.Context) syscall.Errno {
	if !h.dirty.Load() && !(h.write && h.writesBack) {
		return 0
	}
	return h.Fsync(ctx, 0)
}

// Release gives the disk back.
func (h *volumeHandle) Release(context.Context) syscall.Errno {
	h.file.kernel.close(h.write)
	return h.failed("close", h.disk.release())
}

// Allocate punches holes and zeroes ranges. Like a block device, it refuses to reserve
// space or to shift data.
func (h *volumeHandle) Allocate(ctx context.Context, off, n uint64, mode uint32) syscall.Errno {
	switch mode {
	case unix.FALLOC_FL_PUNCH_HOLE | unix.FALLOC_FL_KEEP_SIZE, unix.FALLOC_FL_ZERO_RANGE, unix.FALLOC_FL_ZERO_RANGE | unix.FALLOC_FL_KEEP_SIZE:
	default:
		return syscall.EOPNOTSUPP
	}
	if !h.write {
		return syscall.EBADF
	}
	ctx, cancel := h.file.tree.changing(ctx)
	defer cancel()
	if err := h.disk.checkLock(true); err != nil {
		return h.failed("zero", err)
	}
	size, err := h.disk.sizeNow(ctx)
	switch {
	case err != nil:
		return h.failed("zero", err)
	case mode == unix.FALLOC_FL_ZERO_RANGE && (off > size || n > size-off):
		return syscall.EINVAL // to grow a disk is not done in passing
	case off >= size:
		return 0
	}
	defer h.wrote()
	return h.failed("zero", h.disk.Zero(ctx, off, min(n, size-off), blockdev.ZeroOptions{}))
}

// Lseek finds data and holes, by whole objects.
func (h *volumeHandle) Lseek(ctx context.Context, off uint64, whence uint32) (uint64, syscall.Errno) {
	if whence != unix.SEEK_DATA && whence != unix.SEEK_HOLE {
		return 0, syscall.EINVAL
	}
	ctx, cancel := h.file.tree.reading(ctx)
	defer cancel()
	size, err := h.disk.sizeNow(ctx)
	if err != nil {
		return 0, h.failed("seek", err)
	}
	if off >= size {
		return 0, syscall.ENXIO
	}
	at, dirty := off, h.file.kernel.mayBeDirty()
	err = h.disk.Extents(ctx, off, size-off, func(n uint64, e blockdev.Extent) bool {
		if (e == blockdev.ExtentHole && !dirty) == (whence == unix.SEEK_HOLE) {
			return false
		}
		at += n
		return true
	})
	switch {
	case err != nil:
		return 0, h.failed("seek", err)
	case at >= size && whence == unix.SEEK_DATA:
		return 0, syscall.ENXIO
	}
	return at, 0
}
