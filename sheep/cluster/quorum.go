package cluster

import (
	"context"
	"errors"
	"fmt"

	"sheepdog/sheep"
)

// ErrRejoin is wrapped in the error of a driver's Run if this incarnation cannot be a
// member, but a new one can.
var ErrRejoin = errors.New("this process has to begin again as a new member")

// ErrQuorum refuses a recovery without a majority, because a majority is reachable or soon
// will be.
var ErrQuorum = fmt.Errorf("%w: a majority of the cluster's voters can be reached", sheep.ErrInvalid)

// A QuorumRecoverer is a driver that stands still when a majority of its voters
// is lost.
type QuorumRecoverer interface {
	// RecoverQuorum gives up all nodes that this one cannot reach. The reachable node with
	// the newest log begins a new log without members. All nodes join it with new
	// incarnations. The others restart by themselves. This node restarts when the caller
	// calls restart, so the caller can answer its client first. If a majority is
	// reachable, RecoverQuorum does nothing and returns ErrQuorum.
	RecoverQuorum(ctx context.Context) (restart func(), err error)
}

// maxSkip is how many epochs a forced recovery skips under a driver with a majority. The
// abandoned nodes may live on as a cluster of their own. The gap keeps their epochs below
// ours.
const maxSkip = 1000

func (c *Cluster) skippedEpochs() uint32 {
	if _, ok := c.cfg.Driver.(QuorumRecoverer); ok {
		return maxSkip
	}
	return 0
}

// RecoverQuorum continues the log without a lost majority; see QuorumRecoverer. The
// cluster then waits for its missing members until ForceRecover. The error is
// sheep.ErrNotSupported if the driver needs no majority.
func (c *Cluster) RecoverQuorum(ctx context.Context) (restart func(), err error) {
	r, ok := c.cfg.Driver.(QuorumRecoverer)
	if !ok {
		return nil, fmt.Errorf("recover without a majority: %w: the driver needs none", sheep.ErrNotSupported)
	}
	return r.RecoverQuorum(ctx)
}
