package sheepfs

import (
	"context"
	"errors"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"

	"sheepdog/sheep"
)

// A volumeFile is the bytes of a disk or of a snapshot. It behaves as a block
// device does: its size is not changed by writing, and opening it with O_TRUNC
// destroys nothing.
type volumeFile struct {
	fs.Inode

	tree  *FS
	disks *disks
	name  string

	kernel *kernelInode // nil unless the mount has the write-back cache
}

var (
	_ fs.NodeOpener    = (*volumeFile)(nil)
	_ fs.NodeGetattrer = (*volumeFile)(nil)
	_ fs.NodeSetattrer = (*volumeFile)(nil)
)

// Permissions of volumes, before the umask.
const (
	headMode     = syscall.S_IFREG | 0o644
	snapshotMode = syscall.S_IFREG | 0o444
)

func (f *volumeFile) fill(out *fuse.Attr, size uint64, snapshot bool) {
	mode := uint32(headMode)
	if snapshot {
		mode = snapshotMode
	}
	f.tree.fill(out, mode)
	f.kernel.told(size)
	out.Size = size
	out.Blksize = maxTransfer
	// With fewer blocks cp would skip holes, and a volume as its target would keep old data there.
	out.Blocks = (size + 511) / 512
}

// attrTimeout is how long the kernel may cache a size. The kernel checks the size before
// each read from its page cache, and that must not cost a request.
func (f *volumeFile) attrTimeout() time.Duration {
	if f.tree.settings.pageCache.Load() {
		return entryTimeout
	}
	return 0
}

// Getattr tells the size that the disk has now. The kernel also asks before it caches a write.
// That is the only way to stop a program that writes on beyond the end.
func (f *volumeFile) Getattr(ctx context.Context, fh fs.FileHandle, out *fuse.AttrOut) syscall.Errno {
	if h, ok := fh.(*volumeHandle); ok && h.write && f.kernel.takeOverrun() {
		return syscall.ENOSPC
	}
	return f.attributes(ctx, fh, out)
}

// attributes reads the size and mode of the volume from its inode.
func (f *volumeFile) attributes(ctx context.Context, fh fs.FileHandle, out *fuse.AttrOut) syscall.Errno {
	ctx, cancel := f.tree.reading(ctx)
	defer cancel()
	out.SetTimeout(f.attrTimeout())
	if h, ok := fh.(*volumeHandle); ok {
		size, err := h.disk.sizeNow(ctx)
		if err != nil {
			return ioErrno(err)
		}
		f.fill(&out.Attr, size, h.disk.ReadOnly())
		return 0
	}
	_, header, err := f.tree.resolve(ctx, f.name)
	if err == nil {
		f.fill(&out.Attr, header.Size, header.Snapshot())
	}
	return errnoOf(err)
}

// Setattr grows the disk, and ignores times. It also ignores the size 0 without a file
// handle, because an open with O_TRUNC looks the same.
func (f *volumeFile) Setattr(ctx context.Context, fh fs.FileHandle, in *fuse.SetAttrIn, out *fuse.AttrOut) syscall.Errno {
	if in.Valid&(fuse.FATTR_MODE|fuse.FATTR_UID|fuse.FATTR_GID) != 0 {
		return syscall.EPERM
	}
	if size, ok := in.GetSize(); ok && (size != 0 || fh != nil) {
		ctx, cancel := f.tree.changing(ctx)
		defer cancel()
		if errno := f.resize(ctx, fh, size); errno != 0 {
			return errno
		}
	}
	return f.attributes(ctx, fh, out)
}

// resize grows the disk as a writer. truncate(2) brings no handle, so it opens one for
// the call, and fails with EBUSY if another client has the lock.
func (f *volumeFile) resize(ctx context.Context, fh fs.FileHandle, size uint64) syscall.Errno {
	h, ok := fh.(*volumeHandle)
	if !ok || !h.write {
		var errno syscall.Errno
		if h, errno = f.open(ctx, true); errno != 0 {
			return errno
		}
		defer h.Release(ctx)
	}
	err := h.disk.checkLock(true)
	if err == nil {
		err = h.disk.Resize(ctx, size)
	}
	if errors.Is(err, sheep.ErrInvalid) && size > h.disk.Size() {
		return syscall.EFBIG
	}
	return ioErrno(err)
}

// Open opens the disk that has the name now. Without the setting page_cache it uses
// direct I/O, so that reads see the writes of other machines.
func (f *volumeFile) Open(ctx context.Context, flags uint32) (fs.FileHandle, uint32, syscall.Errno) {
	ctx, cancel := f.tree.changing(ctx)
	defer cancel()
	h, errno := f.open(ctx, flags&syscall.O_ACCMODE != syscall.O_RDONLY)
	switch {
	case errno != 0:
		return nil, 0, errno
	case f.tree.settings.pageCache.Load():
		h.writesBack = f.kernel != nil
		return h, 0, 0
	}
	return h, fuse.FOPEN_DIRECT_IO | fuse.FOPEN_PARALLEL_DIRECT_WRITES, 0
}

// open returns a new handle. The handle does not hear of flushes that failed before it.
func (f *volumeFile) open(ctx context.Context, write bool) (*volumeHandle, syscall.Errno) {
	sel, _, err := f.tree.resolve(ctx, f.name)
	if err != nil {
		return nil, errnoOf(err)
	}
	d, err := f.disks.open(ctx, sel, write)
	if err != nil {
		f.tree.log.Info("refused", "op", "open", "file", sheep.Printable("volume/"+f.name), "write", write, "err", sheep.Printable(err.Error()))
		return nil, errnoOf(err)
	}
	if errno := f.kernel.open(d, write); errno != 0 {
		_ = d.release() // it has written nothing
		return nil, errno
	}
	h := &volumeHandle{file: f, disk: d, write: write}
	h.seen.Store(d.Session.faults.Load())
	return h, 0
}
