package remote

import (
	"context"
	"errors"
	"sync"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/blockdev"
	"sheepdog/sheep/volume/inode"
)

// Host returns the entry as the host of a block device.
func (c *Cluster) Host() blockdev.Host { return &diskHost{Objects: rpc.NewObjects(doer{c, 0})} }

// InternalHost is Cluster.Host that may also write the volumes with the label sheep.Internal.
func InternalHost(c *Cluster) blockdev.Host {
	return &diskHost{Objects: rpc.NewObjects(doer{c, proto.FlagInternal})}
}

// A diskHost sends the requests of a Disk to the entry node.
type diskHost struct {
	*rpc.Objects

	mu sync.Mutex // held while a tree is being written
}

// Write writes to an object. Our daemons enter a write to the B-tree inbox into the
// tree of a hyper volume. C's daemons answer ErrNoObject, and Write then updates the
// tree itself.
func (h *diskHost) Write(ctx context.Context, ref sheep.Ref, w *sheep.Write) error {
	err := h.Objects.Write(ctx, ref, w)
	id := ref.ID
	if id.Kind() != sheep.KindBTree || id.Index() != proto.BTreeInbox || !errors.Is(err, sheep.ErrNoObject) {
		return err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	return inode.EnterTree(ctx, headFirst{h.Objects}, sheep.VDI{ID: id.VDI(), Hyper: true}, w.Data)
}

// headFirst extends each write to an inode's map so that it starts in the header. C's
// daemons count references for a write that starts in the map, which is wrong for a
// hyper volume.
type headFirst struct{ sheep.Objects }

func (o headFirst) Write(ctx context.Context, ref sheep.Ref, w *sheep.Write) error {
	if ref.ID.Kind() != sheep.KindInode || w.Off < proto.MapOffset || w.Create {
		return o.Objects.Write(ctx, ref, w)
	}
	const from = proto.MapOffset - proto.MapEntrySize
	data := make([]byte, w.Off-from, w.Off-from+w.Len())
	if err := o.Read(ctx, ref, data, from); err != nil {
		return err
	}
	return o.Objects.Write(ctx, ref, &sheep.Write{Off: from, Data: append(data, w.Data...), Durable: true})
}

// A doer sends a Disk's requests to the daemon that the command talks to.
type doer struct {
	cluster *Cluster
	flags   proto.Flags // of each request
}

func (d doer) Do(ctx context.Context, h proto.Header, payload, into []byte) (proto.Response, []byte, error) {
	return d.cluster.Do(ctx, Request{Op: h.Op, Flags: h.Flags | d.flags, Body: h.Body, Data: payload, Into: into, discards: h.Version == 0})
}
