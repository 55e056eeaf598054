package node

import (
	"context"

	"sheepdog/recovery/scrub"
	"sheepdog/sheep"
	"sheepdog/sheep/front/native"
	"sheepdog/sheep/rpc/peer"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/inode"
)

// newScrub makes the scrubber of this node, whose requests d serves.
func (n *node) newScrub(d *native.Daemon) *scrub.Scrubber {
	cfg := n.cfg.Scrub
	if n.self.VNodes == 0 {
		cfg.Every = 0 // it has no copies
	}
	parts := scrub.Node{
		Store: n.store, Recovery: n.recovery, Background: n.replica.Background,
		CopyOf: d.CopyOf, CheckStrips: n.strips.Check, Mapped: n.mapped,
	}
	return scrub.New(parts, peer.NewPeers(n.pools.peers), n.cluster, cfg, n.log)
}

// mapped returns the data objects in the map of an inode. It reads through the gateway, as clients do.
func (n *node) mapped(ctx context.Context, id sheep.ObjectID) (named []sheep.ObjectID, err error) {
	v, ok := n.cluster.VDI(id.VDI())
	if !ok || v.Deleted {
		return nil, nil
	}
	if v.Hyper {
		for e, err := range inode.NewTree(n.gateway, v).InUse(ctx) {
			if err != nil {
				return nil, err
			}
			named = append(named, sheep.DataObject(e.VDI, e.Index))
		}
		return named, nil
	}
	err = inode.ReadMap(ctx, n.gateway, v, 0, proto.MaxMapEntries, func(page inode.MapPage) error {
		for i := range page.Len() {
			if owner := page.Owner(i); owner != 0 {
				named = append(named, sheep.DataObject(owner, page.First+uint32(i)))
			}
		}
		return nil
	})
	return named, err
}
