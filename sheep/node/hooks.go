package node

import (
	"context"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/vdi"
)

// Install acts on a new view of the cluster, in the order of its log.
func (n *node) Install(v *cluster.View, epochChanged bool) error {
	if err := n.installer.Install(v, epochChanged); err != nil {
		return err
	}
	n.forgetDeparted(v)
	n.view = v
	if epochChanged {
		n.log.Info("epoch", "epoch", v.Epoch, "status", v.Status, "nodes", len(v.Nodes))
	}
	return nil
}

// forgetDeparted breaks off what is under way with members that have left, and
// has made durable what they may have had copies of.
func (n *node) forgetDeparted(v *cluster.View) {
	if n.view == nil {
		return
	}
	var departed bool
	for _, m := range n.view.Members {
		if _, ok := v.Member(m.Incarnation); !ok {
			n.pools.forget(m.Node)
			departed = true
			if m.Durable {
				n.fanout.Safe(m.Incarnation)
			}
		}
	}
	if departed && v.Status == cluster.OK {
		n.gateway.FlushAfterDeparture()
	}
}

// Format wipes the store: the cluster was formatted, or this node has become
// part of one that was.
func (n *node) Format(s cluster.Settings) error {
	n.log.Warn("formatting the store", "copies", s.Copies, "store", s.Store)
	return n.installer.Format(s, n.self.Space)
}

// Ownership tells the gateway, and has the replica refuse the owners before.
func (n *node) Ownership(vid sheep.VDIID, old, now cluster.Ownership) {
	if !now.Draining && now.Generation != 0 {
		n.replica.Fence(vid, now.Generation)
	}
	if now.Owner == 0 {
		n.replica.Free(vid, old.Generation)
	}
	n.gateway.Ownership(vid, old, now)
}

// Stop ends the node's life.
func (n *node) Stop(reason error) { n.stop(reason) }

// Execute runs a plan of the cluster's.
func (n *node) Execute(ctx context.Context, t *cluster.Turn) ([]byte, []cluster.VDIChange, error) {
	result, changes, err := n.ops.Execute(ctx, vdi.Task{
		Index: t.Index, Kind: t.Kind, Payload: t.Payload, Retry: t.Retry, Frozen: n.cluster.Frozen(), Freeze: t.Freeze, Grant: t,
	})
	effects := make([]cluster.VDIChange, len(changes))
	for i, c := range changes {
		effects[i] = cluster.VDIChange{VDI: c.VDI, Drop: c.Drop}
	}
	return result, effects, err
}

func (n *node) defaultPolicy() sheep.Policy { return n.cluster.View().Settings.Policy() }

// announce tells the cluster of a VDI whose inode a client has written itself.
func (n *node) announce(ctx context.Context, v sheep.VDI) error {
	return n.cluster.AddVDI(ctx, 0, v, true)
}

// allVDIsKnown returns nil if the cluster knows all VDIs that there are.
func (n *node) allVDIsKnown(ctx context.Context) error {
	if n.cluster.Untold() == 0 {
		return nil
	}
	if err := n.recovery.AllKnown(ctx); err != nil {
		return err
	}
	return n.cluster.AwaitVDIs(ctx) // of members that have just come back
}
