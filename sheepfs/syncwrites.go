package sheepfs

import (
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"
)

// syncWrites makes a synchronous write durable before it answers it. With direct I/O the
// kernel sends no fsync for O_SYNC, O_DSYNC, RWF_SYNC, RWF_DSYNC or a synchronous mount. It
// only sets O_DSYNC in the write's flags, which go-fuse does not pass to nodes.
type syncWrites struct{ fuse.RawFileSystem }

// Writev gets every write of the kernel. go-fuse calls Write only after an ENOSYS from here.
func (s syncWrites) Writev(cancel <-chan struct{}, in *fuse.WriteIn, data [][]byte) (uint32, fuse.Status) {
	n, status := s.RawFileSystem.Writev(cancel, in, data)
	if status.Ok() && in.Flags&syscall.O_DSYNC != 0 {
		status = s.Fsync(cancel, &fuse.FsyncIn{InHeader: in.InHeader, Fh: in.Fh})
	}
	return n, status
}
