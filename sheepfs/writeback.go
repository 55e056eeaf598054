package sheepfs

import (
	"sync"
	"syscall"
	"unsafe"

	"github.com/hanwen/go-fuse/v2/fuse"
)

// A mount with the page cache lets the kernel collect writes, and send them later in large
// pieces and side by side. The kernel then believes that it alone changes files. This file
// corrects what follows from that:
//
//   - The kernel ignores the sizes that it is told. A notification makes a file grow. Only a
//     new inode can be smaller.
//   - The kernel writes pages back through any open file of the inode. So all these files
//     must have the same volume open, though its name may have been given to another.
//   - The kernel accepts writes beyond the end. It hears of that at the write-back.
//   - The kernel asks for holes without writing back first.

// growingFiles has the kernel accept the size of a file that has grown.
type growingFiles struct {
	fuse.RawFileSystem
	device *device
}

// Lookup finds a child, which the kernel may know with another size.
func (g growingFiles) Lookup(cancel <-chan struct{}, in *fuse.InHeader, name string, out *fuse.EntryOut) fuse.Status {
	status := g.RawFileSystem.Lookup(cancel, in, name, out)
	if status.Ok() {
		g.grow(out.NodeId, &out.Attr)
	}
	return status
}

// GetAttr tells the attributes.
func (g growingFiles) GetAttr(cancel <-chan struct{}, in *fuse.GetAttrIn, out *fuse.AttrOut) fuse.Status {
	status := g.RawFileSystem.GetAttr(cancel, in, out)
	if status.Ok() {
		g.grow(in.NodeId, &out.Attr)
	}
	return status
}

// grow announces the last byte of the file to the page cache, which extends the file. A dirty
// page may have a newer byte. So grow gives a null pointer for it, and the kernel copies nothing.
func (g growingFiles) grow(node uint64, a *fuse.Attr) {
	if !a.IsRegular() || a.Size == 0 {
		return
	}
	var m struct {
		header fuse.OutHeader
		store  fuse.NotifyStoreOut
	}
	m.header = fuse.OutHeader{Length: uint32(unsafe.Sizeof(m)) + 1, Status: -fuse.NOTIFY_STORE_CACHE}
	m.store = fuse.NotifyStoreOut{Nodeid: node, Offset: a.Size - 1, Size: 1}
	parts := [2]syscall.Iovec{{Base: &bytesOf(&m)[0]}, {Len: 1}}
	parts[0].SetLen(int(unsafe.Sizeof(m)))
	_ = g.device.conn.Control(func(fd uintptr) { // EFAULT, or ENOENT for an inode that is new to the kernel
		_, _, _ = syscall.Syscall(syscall.SYS_WRITEV, fd, uintptr(unsafe.Pointer(&parts)), uintptr(len(parts)))
	})
}

// A kernelInode is what the kernel believes of a volumeFile under the write-back cache. The
// methods of a nil *kernelInode describe a kernel that believes what it is told.
type kernelInode struct {
	mu       sync.Mutex
	size     uint64   // guarded by mu, as is what follows; never shrinks
	files    int      // that are open
	writers  int      // of these files
	session  *session // of these files
	outdated bool     // the name needs a new inode
	overrun  bool     // a write-back went beyond the end, and no writer has heard of it
}

// told records that the kernel hears of size.
func (k *kernelInode) told(size uint64) {
	if k == nil {
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.size = max(k.size, size)
}

// fits reports whether a lookup may keep the inode for a volume of size bytes.
func (k *kernelInode) fits(size uint64) bool {
	if k == nil {
		return true
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	return !k.outdated && (k.files > 0 || k.size <= size)
}

// open counts an open file of d. It answers ESTALE if the inode does not fit d. The kernel
// then looks the name up again.
func (k *kernelInode) open(d openDisk, write bool) syscall.Errno {
	if k == nil {
		return 0
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.files > 0 && k.session != d.Session || k.files == 0 && k.size != d.Size() {
		k.outdated = true
		return syscall.ESTALE
	}
	k.files, k.session = k.files+1, d.Session
	if write {
		k.writers++
	}
	return 0
}

func (k *kernelInode) close(write bool) {
	if k == nil {
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.files--
	k.overrun = k.overrun && k.files > 0
	if write {
		k.writers--
	}
}

// mayBeDirty reports whether the kernel may have writes that the volume lacks.
func (k *kernelInode) mayBeDirty() bool {
	if k == nil {
		return false
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.writers > 0
}

// overran records that the kernel has extended the file up to end, beyond the volume.
func (k *kernelInode) overran(end uint64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.size, k.overrun = max(k.size, end), true
}

// takeOverrun reports once that a write-back went beyond the end.
func (k *kernelInode) takeOverrun() bool {
	if k == nil {
		return false
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	was := k.overrun
	k.overrun = false
	return was
}

// writeBack has the kernel send the dirty pages of all volumes, and waits for that.
func (v *volumesDir) writeBack() {
	for _, child := range v.Children() {
		_ = child.NotifyContent(0, 0) // fails if the kernel has no such inode
	}
}
