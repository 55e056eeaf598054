package cluster

import (
	"context"
	"fmt"
	"time"

	"sheepdog/sheep"
)

// A Peer is a node of the cluster, as its leader sees it.
type Peer struct {
	ID      string            `json:"id"`      // the same for all incarnations of the node
	Addr    string            `json:"addr"`    // of the cluster's traffic
	Member  sheep.Incarnation `json:"member"`  // 0 if it is not a member now
	Voter   bool              `json:"voter"`   // it counts for the majority
	Leader  bool              `json:"leader"`  // it has made this list
	Suspect bool              `json:"suspect"` // its heartbeat is late
	Silent  time.Duration     `json:"silent"`  // since its last heartbeat
}

// A Reporter is a driver whose leader monitors the nodes.
type Reporter interface {
	Peers(ctx context.Context) ([]Peer, error)
}

// locate implements Self.Locate. It reads the state, because a node has no view of the
// members before it has joined.
func (c *Cluster) locate(inc sheep.Incarnation) (sheep.Node, bool) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if m := c.state.member(inc); m != nil {
		return m.node, true
	}
	return sheep.Node{}, false
}

// Peers returns the nodes as the leader of the cluster sees them, or
// sheep.ErrNotSupported if the driver knows of no leader.
func (c *Cluster) Peers(ctx context.Context) ([]Peer, error) {
	r, ok := c.cfg.Driver.(Reporter)
	if !ok {
		return nil, fmt.Errorf("members of the cluster: %w: the driver has no leader", sheep.ErrNotSupported)
	}
	return r.Peers(ctx)
}
