package node

import (
	"context"
	"net/netip"

	"sheepdog/sheep"
	"sheepdog/sheep/client"
	"sheepdog/sheep/inode"
	"sheepdog/sheep/proto"
	"sheepdog/sheep/scrub"
	"sheepdog/sheep/server"
)

// newScrub makes the scrubber of this node, whose requests d serves.
func (n *node) newScrub(d *server.Daemon) *scrub.Scrubber {
	cfg := n.cfg.Scrub
	if n.self.VNodes == 0 {
		cfg.Every = 0 // it has no copies
	}
	return scrub.New(scrubbed{n, d}, client.NewPeers(n.pools.peers), n.cluster, cfg, n.log)
}

// scrubbed shows this node to its scrubber.
type scrubbed struct {
	n *node
	d *server.Daemon
}

func (s scrubbed) IDs(from sheep.ObjectID) ([]sheep.ObjectID, error) { return s.n.store.IDs(from) }
func (s scrubbed) AllUpToDate(e sheep.Epoch) bool                    { return s.n.recovery.AllUpToDate(e) }
func (s scrubbed) ScrubState() ([]byte, error)                       { return s.n.store.ScrubState() }
func (s scrubbed) SetScrubState(b []byte) error                      { return s.n.store.SetScrubState(b) }

func (s scrubbed) CopyOf(ctx context.Context, id sheep.ObjectID) (proto.CopyReport, error) {
	return s.d.CopyOf(ctx, id)
}

// Named reads the map through the gateway, as clients do.
func (s scrubbed) Named(ctx context.Context, id sheep.ObjectID) (named []sheep.ObjectID, err error) {
	v, ok := s.n.cluster.VDI(id.VDI())
	if !ok || v.Deleted {
		return nil, nil
	}
	if v.Hyper {
		for e, err := range inode.NewTree(s.n.gateway, v).InUse(ctx) {
			if err != nil {
				return nil, err
			}
			named = append(named, sheep.DataObject(e.VDI, e.Index))
		}
		return named, nil
	}
	err = inode.ReadMap(ctx, s.n.gateway, v, 0, proto.MaxMapEntries, func(page inode.MapPage) error {
		for i := range page.Len() {
			if owner := page.Owner(i); owner != 0 {
				named = append(named, sheep.DataObject(owner, page.First+uint32(i)))
			}
		}
		return nil
	})
	return named, err
}

func (s scrubbed) Repair(ctx context.Context, id sheep.ObjectID, from netip.AddrPort) error {
	return s.n.recovery.Repair(ctx, id, from)
}

func (s scrubbed) Background(ctx context.Context, fn func() error) error {
	return s.n.replica.Background(ctx, fn)
}

// Policy gives one copy to the remains of an unknown VDI. The scrubber then compares
// nothing, because nobody can tell which nodes should hold them.
func (s scrubbed) Policy(id sheep.ObjectID) (sheep.Policy, uint32) {
	ref, known := s.n.cluster.Ref(id)
	if !known {
		return sheep.Replicated(1), 0
	}
	return ref.Policy, ref.Size
}
