// Package autopilot chooses the voters of Raft.
//
// The leader describes the servers and members in a Pilot, and gets one change at a time. The aim
// is an odd number of living voters that survives the loss of any zone.
//
// The package is pure. It proposes no change that the living voters could not commit.
package autopilot

import (
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
)

// An Pilot chooses the voters. It is a pure value: the leader builds one for each
// decision.
type Pilot struct {
	Servers []raft.Server            // of Raft's configuration
	Members []cluster.Process        // in the order of their joins
	Zones   map[string]sheep.ZoneID  // of the members, by ID
	Unknown bool                     // the zone of a member is not known yet
	Self    string                   // the leader's ID
	Absent  map[string]time.Duration // for how long those servers have not been members
	Joining map[string]bool          // servers that are about to be members
	Silent  map[string]time.Duration // since each member's last heartbeat
	Recent  time.Duration            // a member with a heartbeat within this time counts as alive
	Timeout time.Duration            // after which an absent voter counts no more
}

// A Change is one step towards the wanted set of voters.
type Change struct {
	Op string // "promote", "demote" or "remove"
	ID raft.ServerID
}

// Next returns the next change, or false if none is needed or safe.
//
// The aim is an odd number of voters, at most maxVoters, all of them members and spread
// evenly over the zones. An absent voter is removed when a follower can replace it, or
// after the timeout. Until then it counts, so a cluster that restarts as a whole finds its
// majority. The removal comes before the promotion, because the other order would need a
// larger majority.
//
// Raft commits a change with a majority of the new voters. So the remaining voters and the
// promoted one must be alive. Otherwise the change would never commit, and no absent voter
// could come back.
func (a Pilot) Next() (Change, bool) {
	var absent, present, ready []raft.Server
	for _, s := range a.Servers {
		member := a.IsMember(s.ID)
		switch {
		case s.Suffrage == raft.Voter && member:
			present = append(present, s)
		case s.Suffrage == raft.Voter:
			absent = append(absent, s)
		case member:
			ready = append(ready, s)
		case !a.Joining[string(s.ID)]:
			return Change{"remove", s.ID}, true
		}
	}
	ready = slices.DeleteFunc(ready, func(s raft.Server) bool { return a.Silent[string(s.ID)] > a.Recent })
	voters := len(present) + len(absent)
	if len(present) <= voters/2 {
		return Change{}, false // no majority would agree to it
	}
	for _, s := range absent {
		id := string(s.ID)
		due := len(ready) > 0 || a.Absent[id] >= a.Timeout
		if id != a.Self && !a.Joining[id] && due && a.agree(present, voters-1, min(a.Absent[id], a.Recent)) {
			return Change{"remove", s.ID}, true
		}
	}
	if a.Unknown || !a.agree(present, voters, a.Recent) {
		return Change{}, false
	}
	if len(absent) == 0 && voters > a.wanted() {
		return a.demotion(present)
	}
	return a.promotion(a.byClaim(ready, present), present, voters)
}

// promotion gives the first of the ready followers a vote if one is missing. It also does
// so to move a vote to another zone while all voters live. A demotion then follows.
func (a Pilot) promotion(ready, present []raft.Server, voters int) (Change, bool) {
	if len(ready) == 0 {
		return Change{}, false
	}
	want := a.wanted()
	missing := voters < want && voters+len(ready) >= want
	moves := voters == want && a.heard(present, a.Recent) == voters && a.spreads(ready[0], present)
	if !missing && !moves {
		return Change{}, false
	}
	return Change{"promote", ready[0].ID}, true
}

// demotion takes the vote with the worst claim, unless that is the leader's or the others
// would lack a majority.
func (a Pilot) demotion(voters []raft.Server) (Change, bool) {
	for _, s := range slices.Backward(a.byClaim(voters, voters)) {
		rest := slices.DeleteFunc(slices.Clone(voters), func(v raft.Server) bool { return v == s })
		if string(s.ID) != a.Self && a.agree(rest, len(rest), a.Recent) {
			return Change{"demote", s.ID}, true
		}
	}
	return Change{}, false
}

// agree reports whether the present voters with a heartbeat within the given time are a
// majority of voters.
func (a Pilot) agree(present []raft.Server, voters int, within time.Duration) bool {
	return a.heard(present, within) > voters/2
}

// heard counts the servers with a heartbeat within the given time.
func (a Pilot) heard(servers []raft.Server, within time.Duration) (n int) {
	for _, s := range servers {
		if a.Silent[string(s.ID)] <= within {
			n++
		}
	}
	return n
}

// IsMember reports whether a server is a member.
func (a Pilot) IsMember(id raft.ServerID) bool { return a.rank(id) >= 0 }

func (a Pilot) rank(id raft.ServerID) int {
	return slices.IndexFunc(a.Members, func(m cluster.Process) bool { return m.NodeID == string(id) })
}
