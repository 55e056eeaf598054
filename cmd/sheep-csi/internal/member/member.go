// Package member has the steps of a cluster whose sheep are pods.
//
// The Helm chart runs them as a job, as a probe, and as the guards that tie "kubectl drain" to
// maintenance. Nobody watches these, and Kubernetes may repeat them at any time. So none of them can
// harm a cluster that has data.
package member

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin"
	"sheepdog/sheep/base/wait"
	"sheepdog/sheep/rpc/proto"
)

// Ready returns nil if the entry node serves and has all its copies, so that the next node may
// restart. A cluster without a format has nothing to lose, and counts as ready. Ready asks only
// that node, and reads no volume.
func Ready(ctx context.Context, c *admin.Client) error {
	info, err := c.Cluster().Info(ctx)
	switch {
	case err != nil || awaitsFormat(info):
		return err
	case !info.Running:
		return errors.New(info.Status)
	}
	r, err := c.Recovery().Of(ctx, admin.Node{})
	if err == nil && r.Active() {
		return fmt.Errorf("the node has recovered %d of %d objects", r.Finished, r.Total)
	}
	return err
}

// awaitsFormat tells a new node from one that has yet to learn of its cluster's format.
func awaitsFormat(info admin.Info) bool {
	return !info.Formatted && info.Status == proto.ResultOf(sheep.ErrWaitForFormat).String()
}

// A Formatting describes a new cluster.
type Formatting struct {
	Nodes      int // that must be members
	Redundancy sheep.Policy
	Connect    func(addr string) *admin.Client // to one node
	Log        *slog.Logger
}

// FormatOnce formats a cluster unless one of its members has a format. It waits for the members.
func FormatOnce(ctx context.Context, c *admin.Client, f Formatting) error {
	pauses := wait.Backoff{First: 100 * time.Millisecond, Max: 5 * time.Second}
	for {
		err := f.try(ctx, c)
		if err == nil || admin.CodeOf(err) == admin.Invalid || admin.CodeOf(err) == admin.Denied {
			return err
		}
		f.Log.Info("waiting for the cluster", "err", err)
		if pauses.Sleep(ctx) != nil {
			return err
		}
	}
}

func (f Formatting) try(ctx context.Context, c *admin.Client) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	nodes, err := c.Nodes().List(ctx)
	if err != nil {
		return err
	}
	for _, n := range nodes {
		node := f.Connect(n.Addr().String())
		info, err := node.Cluster().Info(ctx)
		if node.Close(); err != nil {
			return err
		}
		if info.Formatted {
			f.Log.Info("the cluster has a format, which stays", "node", n)
			return nil
		}
		if !awaitsFormat(info) {
			return fmt.Errorf("node %v: %s", n, info.Status)
		}
	}
	if len(nodes) < f.Nodes {
		return fmt.Errorf("%d of %d nodes are members", len(nodes), f.Nodes)
	}
	if err := c.Cluster().Format(ctx, admin.FormatRequest{Redundancy: f.Redundancy, Locks: true}); err != nil {
		return err
	}
	f.Log.Info("formatted", "nodes", len(nodes), "redundancy", f.Redundancy)
	return nil
}
