package autopilot

import (
	"slices"

	"github.com/hashicorp/raft"

	"sheepdog/sheep"
)

// minSpread is the least number of voters that can survive the loss of a zone.
const minSpread = 3

// wanted returns the number of voters to aim at. That is the largest odd number with which
// no zone needs to hold a majority. If there is none, the zones do not matter.
func (a Pilot) wanted() int {
	sizes := map[sheep.ZoneID]int{}
	for _, m := range a.Members {
		sizes[a.Zones[m.NodeID]]++
	}
	most := odd(min(len(a.Members), maxVoters))
	for n := most; n >= minSpread; n -= 2 {
		seats := 0
		for _, size := range sizes {
			seats += min(size, n/2)
		}
		if seats >= n {
			return n
		}
	}
	return most
}

// odd returns the largest odd number that is not above n, but at least 1.
func odd(n int) int { return max(1, n-(n+1)%2) }

// crowd returns how many of the voters are in the zone of s.
func (a Pilot) crowd(s raft.Server, voters []raft.Server) (n int) {
	for _, v := range voters {
		if a.Zones[string(v.ID)] == a.Zones[string(s.ID)] {
			n++
		}
	}
	return n
}

// byClaim returns the servers with the best claim to a vote first: those whose zone has
// the fewest of the voters, and among them the oldest members.
func (a Pilot) byClaim(servers, voters []raft.Server) []raft.Server {
	return slices.SortedFunc(slices.Values(servers), func(x, y raft.Server) int {
		if d := a.crowd(x, voters) - a.crowd(y, voters); d != 0 {
			return d
		}
		return a.rank(x.ID) - a.rank(y.ID)
	})
}

// spreads reports whether the voters are spread better if s gets a vote of the most
// crowded zone.
func (a Pilot) spreads(s raft.Server, voters []raft.Server) bool {
	return slices.ContainsFunc(voters, func(v raft.Server) bool { return a.crowd(v, voters) > a.crowd(s, voters)+1 })
}

// maxVoters bounds the voters. Five survive two deaths at once; more would slow every
// entry.
const maxVoters = 5
