package gossip

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/cluster/driver/gossip/internal/fsm"
	"sheepdog/sheep/cluster/driver/gossip/internal/port"
)

// A leadership is this node's time as the leader.
type leadership struct {
	id   uint64 // as the log has it
	term uint64 // of Raft

	mu          sync.Mutex
	lastContact map[sheep.Incarnation]int64 // guarded by mu; each member's last heartbeat
	hosts       map[string]string           // guarded by mu; by ID: the host of the last heartbeat
	heard       map[sheep.Incarnation]bool  // guarded by mu; in this leadership
	expelling   map[sheep.Incarnation]bool  // guarded by mu; their leaves are being logged
	restarting  map[string]restart          // guarded by mu; by ID: nodes that want to join
	joining     map[string]int64            // guarded by mu; when nodes became servers that are no members yet
	absent      map[string]int64            // guarded by mu; since when voters have not been members
	awake       int64                       // guarded by mu; when this process was last known to run
	slept       bool                        // guarded by mu; it has paused since the last call of overdue

	verifier verifier
}

// joinTimeout is how long a server may take to become a member.
const joinTimeout = time.Minute

// watchSleep detects pauses of this process until ctx ends. lead cannot do that,
// because it also waits for Raft. It would take a slow disk for a pause, and never expel a
// member.
func (l *leadership) watchSleep(ctx context.Context, cfg Config) {
	tick := time.NewTicker(cfg.Heartbeat)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		l.mu.Lock()
		l.noteSleepLocked(cfg, cfg.Clock())
		l.mu.Unlock()
	}
}

// noteSleepLocked sets slept if this process has paused for so long that it may have
// missed heartbeats.
func (l *leadership) noteSleepLocked(cfg Config, now int64) {
	l.slept = l.slept || now-l.awake > int64(cfg.ExpelAfter-cfg.Lease)/2+int64(cfg.Heartbeat)
	l.awake = now
}

// hasNone reports whether no remaining member has contacted this leader.
func (l *leadership) hasNone(members []cluster.Process, gone map[sheep.Incarnation]time.Duration) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return !slices.ContainsFunc(members, func(m cluster.Process) bool {
		_, left := gone[m.Incarnation]
		return !left && l.heard[m.Incarnation]
	})
}

// overdue returns the members that have been silent for ExpelAfter, with their times of
// silence. They get no lease from then on. It skips a member whose node is restarting,
// because the new join removes it.
func (l *leadership) overdue(members []cluster.Process, cfg Config, now int64) map[sheep.Incarnation]time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.noteSleepLocked(cfg, now)
	slept := l.slept // then it could not hear anybody
	l.slept = false
	gone := map[sheep.Incarnation]time.Duration{}
	for _, m := range members {
		if slept {
			l.lastContact[m.Incarnation] = now
		}
		last, heard := l.lastContact[m.Incarnation]
		if !heard { // the previous leader may have renewed its lease just before the election
			last = now + int64(cfg.LeaderLease)
			l.lastContact[m.Incarnation] = last
		}
		if silent := time.Duration(now - last); silent >= cfg.ExpelAfter && !l.restartsLocked(m.NodeID, now) {
			gone[m.Incarnation] = silent
			l.expelling[m.Incarnation] = true
		}
	}
	maps.DeleteFunc(l.lastContact, func(inc sheep.Incarnation, _ int64) bool {
		return !slices.ContainsFunc(members, func(m cluster.Process) bool { return m.Incarnation == inc })
	})
	return gone
}

// exited returns the dead members that are to be expelled now, with the times since their notices.
//
// Processes are often killed together. So exited waits for a Heartbeat after the last notice, and
// they leave in one step. It also waits until a living member has contacted this leader. It skips a
// member whose node is restarting, because the new join removes it.
func (l *leadership) exited(members []cluster.Process, dead map[sheep.Incarnation]int64, cfg Config, now int64) map[sheep.Incarnation]time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	gone, living := map[sheep.Incarnation]time.Duration{}, false
	for _, m := range members {
		switch at, isDead := dead[m.Incarnation]; {
		case !isDead:
			living = living || l.heard[m.Incarnation]
		case time.Duration(now-at) < cfg.Heartbeat:
			return nil
		case !l.restartsLocked(m.NodeID, now):
			gone[m.Incarnation] = time.Duration(now - at)
		}
	}
	if !living {
		return nil
	}
	return gone
}

// contact records a heartbeat of a member. It returns false if the member is being
// expelled.
func (l *leadership) contact(inc sheep.Incarnation, id, from string, now int64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.expelling[inc] {
		return false
	}
	l.lastContact[inc], l.heard[inc] = now, true
	l.hosts[id] = port.HostOf(from)
	delete(l.restarting, id)
	delete(l.joining, id)
	return true
}

// A restart is a node's pending request to join.
type restart struct {
	at   int64 // when it asked last
	join fsm.Command
}

// restartTimeout is how long a request to join stays pending.
const restartTimeout = 2 * time.Second

// mayJoin records a request to join and returns the command to log. It returns false until
// every member has sent a heartbeat, is restarting too, or has been expelled. The node
// then asks again.
//
// So after a power cut all returning nodes join in one step. An epoch that mixed dead and
// living members would make the living wait for the dead.
func (l *leadership) mayJoin(c fsm.Command, members []cluster.Process, now int64) (fsm.Command, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.restarting[c.ID] = restart{now, c}
	joins := []fsm.Command{c}
	for _, m := range members {
		switch {
		case l.heard[m.Incarnation] || m.NodeID == c.ID:
		case l.restartsLocked(m.NodeID, now):
			joins = append(joins, l.restarting[m.NodeID].join)
		default:
			return fsm.Command{}, false
		}
	}
	if len(joins) == 1 {
		return c, true
	}
	return fsm.JoinAll(joins), true
}

func (l *leadership) restartsLocked(id string, now int64) bool {
	r, ok := l.restarting[id]
	return ok && now-r.at <= int64(restartTimeout)
}
