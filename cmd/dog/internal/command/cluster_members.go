package command

import (
	"context"
	"slices"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/report"
)

// A memberRow is the JSON form of a member.
type memberRow struct {
	Node    string  `json:"node"`
	Role    string  `json:"role"`
	Present bool    `json:"present"`
	Suspect bool    `json:"suspect"`
	Contact float64 `json:"last_contact_seconds"` // before now
}

// clusterMembers shows the role of each node in the consensus, and its last contact
// with the leader. Without a leader there are no such times, and the table says only
// which nodes answer.
func clusterMembers(ctx context.Context, s *session) error {
	peers, err := remote.Report[report.Members](ctx, s.Cluster, "")
	if err != nil {
		return failed(err, "Failed to get the members of the cluster: %s", remote.Text(err))
	}
	slices.SortFunc(peers, func(a, b report.Peer) int {
		switch {
		case a.Member == b.Member:
			return sheep.CompareAddr(a.Node.Addr, b.Node.Addr)
		case a.Member:
			return -1
		}
		return 1
	})
	if s.opts.json {
		rows := []memberRow{}
		for _, p := range peers {
			rows = append(rows, memberRow{
				Node: addressOf(p), Role: roleOf(p), Present: p.Member,
				Suspect: p.Suspect, Contact: p.Silent.Seconds(),
			})
		}
		return s.writeJSON(rows)
	}
	leads := slices.ContainsFunc(peers, func(p report.Peer) bool { return p.Leader })
	if !leads {
		s.warn("The cluster has no leader. The node that was asked has looked for the others itself.")
	}
	if !s.opts.raw {
		s.print("  Node                    Role      Last contact  State\n")
	}
	for _, p := range peers {
		s.print("  %-22v  %-8s  %12s  %s\n", addressOf(p), roleOf(p), contactOf(p, leads), stateOf(p, leads))
	}
	return nil
}

func addressOf(p report.Peer) string {
	if !p.Node.Addr.IsValid() {
		return "unknown"
	}
	return p.Node.Addr.String()
}

func roleOf(p report.Peer) string {
	switch {
	case p.Leader:
		return "leader"
	case p.Voter:
		return "voter"
	}
	return "follower"
}

func contactOf(p report.Peer, leads bool) string {
	if !p.Member || !leads {
		return "-"
	}
	return p.Silent.Round(10 * time.Millisecond).String()
}

func stateOf(p report.Peer, leads bool) string {
	switch {
	case !leads && p.Suspect:
		return "no answer"
	case !leads:
		return "ok"
	case !p.Member:
		return "absent"
	case p.Suspect:
		return "suspect"
	}
	return "ok"
}
