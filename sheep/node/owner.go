package node

import (
	"context"

	"sheepdog/gateway"
	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/vdi"
)

// An owner serves the requests that another gateway forwards.
type owner struct {
	gateway.Owned
	guard *vdi.Guard
}

// Read lets the lookup of one slot wait for the creation of its object. A read of more slots
// does not wait, so that a listing of the disks works while writes are stuck.
func (o owner) Read(ctx context.Context, ref sheep.Ref, p []byte, off uint32) error {
	if ref.ID.Kind() == sheep.KindInode && len(p) == proto.MapEntrySize && off >= proto.MapOffset {
		slot := (off - proto.MapOffset) / proto.MapEntrySize
		if err := o.guard.AwaitCreations(ctx, forwarded{o.Owned, ref.Caller}, ref.ID.VDI(), slot, 1); err != nil {
			return err
		}
	}
	return o.Owned.Read(ctx, ref, p, off)
}

// forwarded reads on behalf of a forwarded request.
type forwarded struct {
	owned gateway.Owned
	by    *sheep.Caller
}

func (f forwarded) Read(ctx context.Context, ref sheep.Ref, p []byte, off uint32) error {
	ref.Caller = f.by
	return f.owned.Read(ctx, ref, p, off)
}
