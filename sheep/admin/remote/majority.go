package remote

import (
	"context"
	"fmt"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/report"
)

// A LostMajority is the error for a cluster without a quorum. No node has a lease
// then, so none serves I/O.
type LostMajority struct {
	Kept, Gone []sheep.Node // members that answer, and that do not; ascending

	voters, present int
}

// Error says how many nodes answer and how many are needed.
func (l *LostMajority) Error() string {
	if l.voters == 0 {
		return "this node has not found its cluster yet: its log says which machines it asks"
	}
	kind := "voters"
	if l.voters == len(l.Kept)+len(l.Gone) {
		kind = "members"
	}
	return fmt.Sprintf("no majority: %d of %d %s, needs %d", l.present, l.voters, kind, l.voters/2+1)
}

// Majority returns a *LostMajority if the cluster has lost the majority of its voters.
// It returns nil in all other cases: there is a leader, an election can succeed, the
// driver needs no majority, or the entry gives no report.
func (c *Cluster) Majority(ctx context.Context) error {
	peers, err := Report[report.Members](ctx, c, "")
	if err != nil {
		return nil
	}
	return majority(peers)
}

// majority evaluates a report of the members. It sorts peers.
func majority(peers []report.Peer) error {
	if len(peers) == 0 {
		return nil
	}
	slices.SortFunc(peers, func(a, b report.Peer) int { return sheep.CompareAddr(a.Node.Addr, b.Node.Addr) })
	l := new(LostMajority)
	for _, p := range peers {
		if p.Leader {
			return nil
		}
		votes := 0
		if p.Voter {
			votes = 1
		}
		l.voters += votes
		if p.Suspect {
			l.Gone = append(l.Gone, p.Node)
			continue
		}
		l.present += votes
		l.Kept = append(l.Kept, p.Node)
	}
	if l.present > l.voters/2 {
		return nil
	}
	return l
}
