package command

import (
	"context"
	"fmt"
	"strings"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
)

// majorityWarning explains what a forced recovery without a majority gives up.
func majorityWarning(l *remote.LostMajority) string {
	return fmt.Sprintf("This cluster has lost the majority of its voters. It would go on with\n%s"+
		"and give up for ever\n%s"+
		"Lost are objects that only those have, what clients wrote and did not flush, and\n"+
		"what was changed while the others could not be heard of. Make sure that the nodes\n"+
		"that are given up do not run: where they cannot be reached from here, they might be\n"+
		"a cluster of their own. They may be started again later; they join as new nodes.\n\n",
		listed(l.Kept), listed(l.Gone))
}

func listed(nodes []sheep.Node) string {
	var b strings.Builder
	for _, n := range nodes {
		fmt.Fprintf(&b, "  - %v\n", n.Addr)
	}
	return b.String()
}

// How long dog waits for the surviving nodes to restart, and how often it polls.
const (
	survivorsTimeout = time.Minute
	survivorsPause   = 250 * time.Millisecond
)

// awaitSurvivors finishes a forced recovery after a lost majority. The first request
// has made the survivors restart. When all are back, a second request gives up the
// data of the other nodes.
func (s *session) awaitSurvivors(ctx context.Context, lost *remote.LostMajority) error {
	s.print("The nodes that are left begin anew ...\n")
	s.out.Show()
	over := time.After(survivorsTimeout)
	for {
		done, err := s.reviveOnce(ctx, len(lost.Kept))
		if done {
			return err
		}
		select {
		case <-time.After(survivorsPause):
		case <-over:
			return fail(ExitFailure, "not all of the %d nodes have come back: %v", len(lost.Kept), err).
				and("Start them, or give them up, too, and then force recovery again.")
		case <-ctx.Done():
			return interrupted()
		}
	}
}

// reviveOnce forces the recovery if the cluster has a leader and want members.
// Otherwise done is false and err gives the reason. Each call dials again, because a
// remote.Cluster never reconnects.
func (s *session) reviveOnce(ctx context.Context, want int) (done bool, err error) {
	c := remote.New(s.dial, s.entry(), func(*remote.ConnectError) {})
	defer c.Close()
	peers, err := remote.Report[report.Members](ctx, c, "")
	if err != nil {
		return false, err
	}
	leads, members := false, 0
	for _, p := range peers {
		leads = leads || p.Leader
		if p.Member {
			members++
		}
	}
	if !leads || members < want {
		return false, fmt.Errorf("%d have", members)
	}
	err = c.ForceRecover(ctx)
	switch remote.Result(err) {
	case proto.ResultForceRecover, proto.ResultWaitForFormat:
		return true, nil // there is nothing to wait for
	}
	if unreachable(err) {
		return false, err
	}
	return true, s.forceResult(err)
}
