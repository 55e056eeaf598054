package member

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"time"

	"sheepdog/sheep/admin"
	"sheepdog/sheep/base/wait"
)

// callTimeout bounds a step that asks the cluster. It is less than the 30 s that a pod has at its end.
const callTimeout = 20 * time.Second

// A Guard stands for a sheep in "kubectl drain", which passes over the pods of a DaemonSet.
//
// Each machine with a sheep runs one. A disruption budget lets Kubernetes evict a guard only while
// all others are ready, and a guard is ready when its sheep is. The successor of an evicted guard
// finds no machine until its own is uncordoned. So a sheep is in maintenance while it has no guard.
type Guard struct {
	Node        netip.AddrPort
	Maintenance time.Duration
	Log         *slog.Logger
}

// Run ends the maintenance of the node when that is ready, and begins it when ctx ends. own reaches
// only that node. cluster also reaches others, because the node may have stopped first.
func (g Guard) Run(ctx context.Context, own, cluster *admin.Client) error {
	pauses := wait.Backoff{First: 100 * time.Millisecond, Max: 5 * time.Second}
	for ctx.Err() == nil {
		err := g.resume(ctx, own)
		if err == nil {
			g.Log.Info("the node is in service", "node", g.Node)
			break
		}
		g.Log.Info("waiting for the node", "node", g.Node, "err", err)
		_ = pauses.Sleep(ctx) // the loop looks at ctx
	}
	<-ctx.Done()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), callTimeout)
	defer cancel()
	switch err := cluster.Nodes().Maintain(ctx, g.Node, admin.Duration(g.Maintenance)); {
	case admin.CodeOf(err) == admin.NotFound:
		g.Log.Info("the node needs no maintenance: the cluster has no copies there", "node", g.Node)
	case err != nil:
		return fmt.Errorf("begin the maintenance of %v: %w", g.Node, err)
	default:
		g.Log.Info("the node is in maintenance", "node", g.Node, "for", g.Maintenance)
	}
	return nil
}

func (g Guard) resume(ctx context.Context, own *admin.Client) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	if err := Ready(ctx, own); err != nil {
		return err
	}
	return own.Nodes().Maintain(ctx, g.Node, 0)
}
