package node

import (
	"context"

	"sheepdog/gateway"
	"sheepdog/sheep"
	"sheepdog/sheep/client"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/internal/parallel"
	"sheepdog/sheep/proto"
	"sheepdog/sheep/vdi"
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

// forwarded reads on behalf of a forwarded request. A read without that caller would count
// as a later request of this gateway, and make other forwarded changes late.
type forwarded struct {
	owned gateway.Owned
	by    *sheep.Caller
}

func (f forwarded) Read(ctx context.Context, ref sheep.Ref, p []byte, off uint32) error {
	ref.Caller = f.by
	return f.owned.Read(ctx, ref, p, off)
}

// settleOthers returns when the changes to a VDI that the other members have received from
// their clients have ended.
func (n *node) settleOthers(ctx context.Context, id sheep.VDIID) error {
	gateways, members := client.NewOwners(n.pools.owners), n.cluster.View().Members
	return parallel.Each(members, len(members), func(m cluster.Member) error {
		if m.Incarnation == n.cluster.Incarnation() {
			return nil
		}
		return gateways.SettleReceived(ctx, m.Node, id)
	})
}

func (n *node) nameOf(id sheep.VDIID) string {
	v, _ := n.cluster.VDI(id)
	return v.Name
}
