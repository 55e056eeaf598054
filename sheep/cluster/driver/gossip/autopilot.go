package gossip

import (
	"maps"
	"math"
	"slices"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"

	"github.com/hashicorp/raft"
)

// An autopilot chooses the voters. It is a pure value: the leader builds one for each
// decision.
type autopilot struct {
	servers []raft.Server            // of Raft's configuration
	members []cluster.Process        // in the order of their joins
	zones   map[string]sheep.ZoneID  // of the members, by ID
	unknown bool                     // the zone of a member is not known yet
	self    string                   // the leader's ID
	absent  map[string]time.Duration // for how long those servers have not been members
	joining map[string]bool          // servers that are about to be members
	silent  map[string]time.Duration // since each member's last heartbeat
	recent  time.Duration            // a member with a heartbeat within this time counts as alive
	timeout time.Duration            // after which an absent voter counts no more
}

// A change is one step towards the wanted set of voters.
type change struct {
	op string // "promote", "demote" or "remove"
	id raft.ServerID
}

// next returns the next change, or false if none is needed or safe.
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
func (a autopilot) next() (change, bool) {
	var absent, present, ready []raft.Server
	for _, s := range a.servers {
		member := a.isMember(s.ID)
		switch {
		case s.Suffrage == raft.Voter && member:
			present = append(present, s)
		case s.Suffrage == raft.Voter:
			absent = append(absent, s)
		case member:
			ready = append(ready, s)
		case !a.joining[string(s.ID)]:
			return change{"remove", s.ID}, true
		}
	}
	ready = slices.DeleteFunc(ready, func(s raft.Server) bool { return a.silent[string(s.ID)] > a.recent })
	voters := len(present) + len(absent)
	if len(present) <= voters/2 {
		return change{}, false // no majority would agree to it
	}
	for _, s := range absent {
		id := string(s.ID)
		due := len(ready) > 0 || a.absent[id] >= a.timeout
		if id != a.self && !a.joining[id] && due && a.agree(present, voters-1, min(a.absent[id], a.recent)) {
			return change{"remove", s.ID}, true
		}
	}
	if a.unknown || !a.agree(present, voters, a.recent) {
		return change{}, false
	}
	if len(absent) == 0 && voters > a.wanted() {
		return a.demotion(present)
	}
	return a.promotion(a.byClaim(ready, present), present, voters)
}

// promotion gives the first of the ready followers a vote if one is missing. It also does
// so to move a vote to another zone while all voters live. A demotion then follows.
func (a autopilot) promotion(ready, present []raft.Server, voters int) (change, bool) {
	if len(ready) == 0 {
		return change{}, false
	}
	want := a.wanted()
	missing := voters < want && voters+len(ready) >= want
	moves := voters == want && a.heard(present, a.recent) == voters && a.spreads(ready[0], present)
	if !missing && !moves {
		return change{}, false
	}
	return change{"promote", ready[0].ID}, true
}

// demotion takes the vote with the worst claim, unless that is the leader's or the others
// would lack a majority.
func (a autopilot) demotion(voters []raft.Server) (change, bool) {
	for _, s := range slices.Backward(a.byClaim(voters, voters)) {
		rest := slices.DeleteFunc(slices.Clone(voters), func(v raft.Server) bool { return v == s })
		if string(s.ID) != a.self && a.agree(rest, len(rest), a.recent) {
			return change{"demote", s.ID}, true
		}
	}
	return change{}, false
}

// agree reports whether the present voters with a heartbeat within the given time are a
// majority of voters.
func (a autopilot) agree(present []raft.Server, voters int, within time.Duration) bool {
	return a.heard(present, within) > voters/2
}

// heard counts the servers with a heartbeat within the given time.
func (a autopilot) heard(servers []raft.Server, within time.Duration) (n int) {
	for _, s := range servers {
		if a.silent[string(s.ID)] <= within {
			n++
		}
	}
	return n
}

func (a autopilot) isMember(id raft.ServerID) bool { return a.rank(id) >= 0 }

func (a autopilot) rank(id raft.ServerID) int {
	return slices.IndexFunc(a.members, func(m cluster.Process) bool { return m.NodeID == string(id) })
}

// adjustVoters takes a step towards the right voters.
func (d *Driver) adjustVoters(l *leadership) {
	f := d.raft.GetConfiguration()
	if f.Error() != nil {
		return
	}
	servers := f.Configuration().Servers
	a := l.autopilot(servers, d.members(), d.data.id, d.cfg, d.cfg.Clock())
	for _, m := range a.members {
		n, known := d.locate(m.Incarnation)
		a.zones[m.NodeID], a.unknown = n.Zone, a.unknown || !known
	}
	step, ok := a.next()
	if !ok {
		return
	}
	var done raft.IndexFuture
	switch step.op {
	case "promote":
		done = d.raft.AddVoter(step.id, configuredAddress(servers, step.id), f.Index(), applyTimeout)
	case "demote":
		done = d.raft.DemoteVoter(step.id, f.Index(), applyTimeout)
	default:
		done = d.raft.RemoveServer(step.id, f.Index(), applyTimeout)
	}
	if err := done.Error(); err != nil {
		d.log.Debug("change the voters", "change", step.op, "node", configuredAddress(servers, step.id), "id", step.id, "err", err)
		return
	}
	d.log.Info("the voters have changed", "change", step.op, "node", configuredAddress(servers, step.id), "id", step.id)
	d.wake.fire()
}

// configuredAddress returns the address of a server in Raft's configuration.
func configuredAddress(servers []raft.Server, id raft.ServerID) raft.ServerAddress {
	for _, s := range servers {
		if s.ID == id {
			return s.Address
		}
	}
	return ""
}

// autopilot collects the input for the choice of voters. It also records since when each
// server has been absent.
func (l *leadership) autopilot(servers []raft.Server, members []cluster.Process, self string, cfg Config, now int64) autopilot {
	a := autopilot{
		servers: servers, members: members, self: self, recent: cfg.Lease / 2, timeout: cfg.VoterTimeout,
		zones:  map[string]sheep.ZoneID{},
		absent: map[string]time.Duration{}, joining: map[string]bool{}, silent: map[string]time.Duration{},
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	maps.DeleteFunc(l.joining, func(_ string, at int64) bool { return now-at > int64(joinTimeout) })
	for id := range l.joining {
		a.joining[id] = true
	}
	for _, m := range members {
		switch {
		case m.NodeID == self:
		case l.heard[m.Incarnation]:
			a.silent[m.NodeID] = time.Duration(now - l.lastContact[m.Incarnation])
		default:
			a.silent[m.NodeID] = math.MaxInt64
		}
	}
	for _, s := range servers {
		id := string(s.ID)
		if a.isMember(s.ID) {
			delete(l.absent, id)
			continue
		}
		if _, ok := l.absent[id]; !ok {
			l.absent[id] = now
		}
		a.absent[id] = time.Duration(now - l.absent[id])
	}
	return a
}
