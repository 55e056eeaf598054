package command

import (
	"context"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/report"
)

// nodeForget drops the record of a drained node that has stopped. It refuses while the node may
// have a copy that the others lack.
func nodeForget(ctx context.Context, s *session) error {
	n, err := s.findNode(s.args[0])
	if err != nil {
		return err
	}
	h, err := remote.Report[report.Healing](ctx, s.Cluster, "")
	if err != nil {
		return requestFailed(err)
	}
	atAddr := func(o sheep.Node) bool { return o.Addr == n.Addr }
	switch {
	case !slices.ContainsFunc(h.Drained, atAddr):
		return fail(ExitFailure, "No drained node is at %v: 'dog cluster health' lists them", n)
	case slices.ContainsFunc(s.nodes.Nodes, atAddr):
		return fail(ExitFailure, "Node %v still runs: stop it first", n)
	case !h.Complete:
		return fail(ExitFailure, "Node %v may have copies that the others lack: wait for the end of recovery", n)
	}
	if err := s.Drain(ctx, n, true); err != nil {
		return requestFailed(err)
	}
	s.print("Node %v is forgotten. If it starts again, it joins as a node that stores data.\n", n)
	return nil
}
