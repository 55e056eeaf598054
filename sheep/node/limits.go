package node

import (
	"context"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/rpc/report"
)

// readLimits returns the store's table of limits. A damaged table counts as none, because
// the other stores have it too.
func (n *node) readLimits() (limits cluster.Limits) {
	b, err := n.store.Limits()
	if err == nil && b != nil {
		limits, err = cluster.DecodeLimits(b)
	}
	if err != nil {
		n.log.Warn("the store's copy of the disks' limits is damaged: compare dog vdi limit with what you have set", "err", err)
		return cluster.Limits{}
	}
	return limits
}

// saveLimits keeps the table of v in the store. After a failure the next view tries again.
func (n *node) saveLimits(v *cluster.View) {
	if v.Status != cluster.OK || !v.Limits.Newer(n.applied.limits) {
		return
	}
	if err := n.store.SetLimits(v.Limits.Append(nil)); err != nil {
		n.log.Warn("only the other nodes keep the disks' limits across a restart of the cluster", "err", err)
		return
	}
	n.applied.limits = v.Limits
}

func (n *node) limits(ctx context.Context, _ sheep.VDIID) (report.Limits, error) {
	err := n.cluster.Sync(ctx) // dog changes one field, and writes the others back
	return n.cluster.View().Limits.ByName, err
}
