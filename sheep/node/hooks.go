package node

import (
	"context"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/volume/plans"
)

// The cluster calls its hooks in the order of the log, and applies no further entry
// meanwhile. So a hook hands all work that needs the log to another goroutine. Execute is
// no hook: it runs beside the log, and may propose.

// Install implements cluster.Hooks. The cluster publishes v only afterwards. An error
// stops the node, which must not serve in an epoch that it could not record.
func (n *node) Install(v *cluster.View, epochChanged bool) error {
	if err := n.applied.installer.Install(v, epochChanged); err != nil {
		return err
	}
	n.forgetDeparted(v)
	n.applied.view = v
	if epochChanged {
		n.log.Info("epoch", "epoch", v.Epoch, "status", v.Status, "nodes", len(v.Nodes))
	}
	return nil
}

// forgetDeparted closes the connections to members that have left. It also starts a flush,
// because deferred writes may now have one copy fewer.
func (n *node) forgetDeparted(v *cluster.View) {
	if n.applied.view == nil {
		return
	}
	var departed bool
	for _, m := range n.applied.view.Members {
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

// Format implements cluster.Hooks: it wipes the store.
func (n *node) Format(s cluster.Settings) error {
	n.log.Warn("formatting the store", "copies", s.Copies, "store", s.Store)
	return n.applied.installer.Format(s, n.self.Space)
}

// Ownership implements cluster.Hooks. The replica fences older generations only after the
// drain, because the previous owner must finish its writes.
func (n *node) Ownership(vid sheep.VDIID, old, now cluster.Ownership) {
	if !now.Draining && now.Generation != 0 {
		n.replica.Fence(vid, now.Generation)
	}
	if now.Owner == 0 {
		n.replica.Free(vid, old.Generation)
	}
	n.gateway.Ownership(vid, old, now)
}

// Stop implements cluster.Hooks.
func (n *node) Stop(reason error) { n.stop(reason) }

// Execute implements cluster.Executor.
func (n *node) Execute(ctx context.Context, t *cluster.Turn) ([]byte, []sheep.VDIChange, error) {
	return n.ops.Execute(ctx, plans.Task{
		Index: t.Index, Kind: t.Kind, Payload: t.Payload, Scope: t.Scope, Retry: t.Retry, Committed: t.Committed,
		Frozen: t.Frozen, Reserved: t.Reserved, Freeze: t.Freeze, Commit: t.Commit, Grant: t,
	})
}

func (n *node) defaultPolicy() sheep.Policy { return n.cluster.View().Settings.Policy() }

// announce adds a VDI to the table after a client has written the inode directly.
func (n *node) announce(ctx context.Context, v sheep.VDI) error {
	return n.cluster.VDITable().AddVDI(ctx, 0, v, true)
}

// allVDIsKnown returns nil if no VDI can be known only to absent nodes.
func (n *node) allVDIsKnown(ctx context.Context) error {
	if n.cluster.VDITable().UnknownVDICopies() == 0 {
		return nil
	}
	if err := n.recovery.AllKnown(ctx); err != nil {
		return err
	}
	return n.cluster.VDITable().AwaitVDIs(ctx) // of members that have just come back
}

// clusterParts satisfies the interfaces by which the links of the chain name methods of several
// parts of the cluster.
type clusterParts struct {
	*cluster.Cluster
	*cluster.VDITable
	*cluster.Owners
	*cluster.Locks
	*cluster.Recovery
	*cluster.Losses
}

func partsOf(c *cluster.Cluster) clusterParts {
	return clusterParts{c, c.VDITable(), c.Owners(), c.Locks(), c.Recovery(), c.Losses()}
}
