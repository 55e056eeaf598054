package node

import (
	"context"
	"time"
)

const (
	reclaimPoll  = time.Second      // between two looks at the table of VDIs
	reclaimRetry = 10 * time.Second // after a failure
)

// reclaim finishes the deletions of large VDIs until ctx ends. Only the first member does
// that work. Two nodes may overlap when the members change, which is harmless.
func (n *node) reclaim(ctx context.Context) {
	for pause := reclaimPoll; ; {
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return
		}
		pause = reclaimPoll
		if !n.reclaims() {
			continue
		}
		for _, id := range n.cluster.VDITable().Reclaiming() {
			if err := n.ops.Reclaim(ctx, id); err == nil {
				n.log.Info("the objects of a deleted VDI are released", "vdi", id)
			} else if ctx.Err() == nil && n.reclaims() {
				n.log.Warn("a deleted VDI keeps its space until the next attempt", "vdi", id, "err", err)
				pause = reclaimRetry
			}
		}
	}
}

func (n *node) reclaims() bool {
	v := n.cluster.View()
	return v.Serving() == nil && len(v.Members) > 0 && v.Members[0].Incarnation == n.cluster.Incarnation()
}
