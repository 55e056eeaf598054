package gossip

import (
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/cluster/driver/gossip/internal/autopilot"
	"sheepdog/sheep/cluster/driver/gossip/internal/fsm"
)

// adjustVoters takes a step towards the right voters.
func (ld *leader) adjustVoters(l *leadership) {
	f := ld.d.raft.GetConfiguration()
	if f.Error() != nil {
		return
	}
	servers := f.Configuration().Servers
	a := l.autopilot(servers, ld.d.applier.members(), ld.d.data.ID, ld.d.cfg, ld.d.cfg.Clock())
	for _, m := range a.Members {
		n, known := ld.d.self.Locate(m.Incarnation)
		a.Zones[m.NodeID], a.Unknown = n.Zone, a.Unknown || !known
	}
	step, ok := a.Next()
	if !ok {
		return
	}
	err := ld.entries.do(func() raft.Future {
		switch step.Op {
		case "promote":
			return ld.d.raft.AddVoter(step.ID, configuredAddress(servers, step.ID), f.Index(), applyTimeout)
		case "demote":
			return ld.d.raft.DemoteVoter(step.ID, f.Index(), applyTimeout)
		}
		return ld.d.raft.RemoveServer(step.ID, f.Index(), applyTimeout)
	})
	if err != nil {
		ld.d.log.Debug("change the voters", "change", step.Op, "node", configuredAddress(servers, step.ID), "id", step.ID, "err", err)
		return
	}
	ld.d.log.Info("the voters have changed", "change", step.Op, "node", configuredAddress(servers, step.ID), "id", step.ID)
	ld.d.wake.Fire()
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
func (l *leadership) autopilot(servers []raft.Server, members []cluster.Process, self string, cfg Config, now int64) autopilot.Pilot {
	a := autopilot.Pilot{
		Servers: servers, Members: members, Self: self, Recent: cfg.Lease / 2, Timeout: cfg.VoterTimeout,
		Zones:  map[string]sheep.ZoneID{},
		Absent: map[string]time.Duration{}, Joining: map[string]bool{}, Silent: map[string]time.Duration{},
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	maps.DeleteFunc(l.joining, func(_ string, at int64) bool { return now-at > int64(joinTimeout) })
	for id := range l.joining {
		a.Joining[id] = true
	}
	for _, m := range members {
		switch {
		case m.NodeID == self:
		case l.heard[m.Incarnation]:
			a.Silent[m.NodeID] = time.Duration(now - l.lastContact[m.Incarnation])
		default:
			a.Silent[m.NodeID] = math.MaxInt64
		}
	}
	for _, s := range servers {
		id := string(s.ID)
		if a.IsMember(s.ID) {
			delete(l.absent, id)
			continue
		}
		if _, ok := l.absent[id]; !ok {
			l.absent[id] = now
		}
		a.Absent[id] = time.Duration(now - l.absent[id])
	}
	return a
}

// addServer adds a node to Raft's servers; only the leader does.
func (ld *leader) addServer(ctx context.Context, q addServerRequest) (addServerAnswer, error) {
	l, err := ld.leading()
	if err != nil {
		return addServerAnswer{}, err
	}
	theirs, err := fsm.DecodeClusterID(q.Cluster)
	if err != nil {
		return addServerAnswer{}, err
	}
	own := ld.d.clusterID()
	a := addServerAnswer{Cluster: own.Append(nil)}
	switch {
	case q.ID == "" || len(q.ID) > 64 || q.Addr == "":
		return a, fsm.ErrBadCommand
	case !theirs.Known():
		return a, fmt.Errorf("%w: the node names no cluster", fsm.ErrBadCommand)
	case theirs.UUID != own.UUID:
		return a, fmt.Errorf("%w: the log of %s tells of cluster %v, this is %v; "+
			"if it is to forget the other one, remove the directory \"gossip\" of its store, or all of the store if it was formatted there", errOtherCluster, q.Addr, theirs, own)
	case theirs != own: // one of the two has to follow the other
		ld.d.timelines.heardOf(theirs)
		return a, nil
	}
	if err := ld.d.book.verify(ctx, q.ID, q.Addr); err != nil {
		return a, fmt.Errorf("%w: the leader does not reach the node at %s: %w", errNotLeader, q.Addr, err)
	}
	l.mu.Lock()
	l.joining[q.ID] = ld.d.cfg.Clock()
	l.mu.Unlock()
	if ld.d.configuredAddress(q.ID) == q.Addr {
		ld.entries.notify(ld.d.raft) // a node that has restarted does not know what is committed
		return a, nil
	}
	if err := ld.vacate(q.Addr, q.ID); err != nil {
		return a, fmt.Errorf("%w: %w", errNotLeader, err)
	}
	add := func() raft.Future {
		return ld.d.raft.AddNonvoter(raft.ServerID(q.ID), raft.ServerAddress(q.Addr), 0, applyTimeout)
	}
	if err := ld.entries.do(add); err != nil {
		return a, fmt.Errorf("%w: %w", errNotLeader, err)
	}
	ld.entries.notify(ld.d.raft)
	ld.d.log.Info("a node follows the log", "node", q.Addr, "id", q.ID)
	ld.d.wake.Fire()
	return a, nil
}

// vacate removes a departed server whose address now belongs to the node id, as after a
// disk replacement. Raft allows each address only once.
func (ld *leader) vacate(addr, id string) error {
	for _, s := range ld.d.servers() {
		if string(s.Address) != addr || string(s.ID) == id {
			continue
		}
		if string(s.ID) == ld.d.data.ID || slices.ContainsFunc(ld.d.applier.members(), func(m cluster.Process) bool { return m.NodeID == string(s.ID) }) {
			return fmt.Errorf("node %s has the address %s and has not left yet", s.ID, addr)
		}
		if err := ld.entries.do(func() raft.Future { return ld.d.raft.RemoveServer(s.ID, 0, applyTimeout) }); err != nil {
			return fmt.Errorf("remove node %s, whose address %s node %s has now: %w", s.ID, addr, id, err)
		}
		ld.d.log.Info("a node has left for good, another one has its address", "node", addr, "id", s.ID)
	}
	return nil
}
