package gossip

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
)

// errNotLeader refuses a request that only the leader serves. The caller retries.
var errNotLeader = errors.New("this node does not lead the cluster")

// applyTimeout bounds the wait for room in Raft's queue.
const applyTimeout = 5 * time.Second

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

// leaderLoop leads until ctx is done. It is called when Raft has elected this
// node.
func (d *Driver) leaderLoop(ctx context.Context) {
	l, err := d.establishLeadership()
	if err != nil {
		d.log.Debug("begin to lead the cluster", "err", err)
		return
	}
	defer func() {
		d.mu.Lock()
		d.leadership = nil
		d.mu.Unlock()
	}()
	d.mu.Lock()
	d.leadership = l
	d.mu.Unlock()
	d.commits.notify(d.raft)
	d.log.Info("this node leads the cluster", "term", l.term)
	d.wake.fire()
	go l.watchSleep(ctx, d.cfg)
	for {
		changed, members, pause := d.wake.wait(), d.members(), d.cfg.Heartbeat
		if dead := d.deaths.among(members); len(dead) > 0 {
			d.expel(l, members, l.exited(members, dead, d.cfg, d.cfg.Clock()), "its process has exited")
			pause /= 10
		}
		members = d.members()
		d.expel(l, members, l.overdue(members, d.cfg, d.cfg.Clock()), fmt.Sprintf("not heard of for %v", d.cfg.ExpelAfter))
		d.adjustVoters(l)
		select {
		case <-time.After(pause):
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

// establishLeadership logs the start of a leadership. When it returns, this node's FSM has
// applied all commands of earlier leaders.
func (d *Driver) establishLeadership() (*leadership, error) {
	l := &leadership{
		id:          randomNumber(),
		lastContact: map[sheep.Incarnation]int64{}, hosts: map[string]string{}, heard: map[sheep.Incarnation]bool{},
		expelling: map[sheep.Incarnation]bool{}, restarting: map[string]restart{},
		joining: map[string]int64{}, absent: map[string]int64{},
	}
	c := command{
		kind: commandLeadership, inc: d.inc, time: time.Now().UnixNano(), leadership: l.id, id: d.data.id,
		data: d.clusterID().append(nil),
	}
	if err := d.raft.Apply(c.append(nil), applyTimeout).Error(); err != nil {
		return nil, err
	}
	d.mu.Lock()
	latest := d.latest
	d.mu.Unlock()
	if latest.leadership != l.id {
		return nil, errNotLeader // another leader has taken over
	}
	l.term = latest.term
	l.awake = d.cfg.Clock()
	return l, nil
}

// leading returns this node's leadership, or an error.
func (d *Driver) leading() (*leadership, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.leadership == nil || d.raft.State() != raft.Leader {
		return nil, errNotLeader
	}
	return d.leadership, nil
}

// mayLead returns an error if this node must give up leading, because its log hangs or its
// store is unhealthy. A node that is leaving may still lead with a bad store, so that it
// can log its leave.
func (d *Driver) mayLead() error {
	err := d.data.hangs(d.cfg.ExpelAfter)
	if err == nil && d.health != nil && !d.leaving.Load() {
		err = d.health()
	}
	return err
}

// members returns the current members. The caller may read the slice without mu, and must
// not change it.
func (d *Driver) members() []cluster.Process {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.state.Members // never changed in place, but appended to
}

// expel logs the leaves of members that certainly serve no more. They leave
// in one step. If no other member is alive, the step includes the next join. An epoch in
// between would have only dead members, and the cluster would wait for writes that they
// never made.
func (d *Driver) expel(l *leadership, members []cluster.Process, gone map[sheep.Incarnation]time.Duration, reason string) {
	if len(gone) == 0 {
		return
	}
	x := expulsion{
		alone:   l.hasNone(members, gone),
		members: slices.Sorted(maps.Keys(gone)),
		reason:  reason,
	}
	addrs := map[sheep.Incarnation]netip.AddrPort{}
	for inc := range gone {
		n, _ := d.locate(inc) // the machine forgets it with the leave
		addrs[inc] = n.Addr
	}
	c := command{kind: commandExpel, time: time.Now().UnixNano(), leadership: l.id, data: x.append(nil)}
	if err := d.raft.Apply(c.append(nil), applyTimeout).Error(); err != nil {
		d.log.Debug("expel members", "err", err)
		return // Raft has another leader, or will elect this one anew
	}
	d.commits.notify(d.raft)
	for inc, silent := range gone {
		d.log.Warn("this node has expelled a member", "node", addrs[inc], "incarnation", inc, "reason", reason, "silent", silent.Round(time.Millisecond))
	}
}

// watchSleep detects pauses of this process until ctx ends. leaderLoop cannot do that,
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

// contact records a heartbeat of a member. It returns false if the member is being
// expelled.
func (l *leadership) contact(inc sheep.Incarnation, id, from string, now int64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.expelling[inc] {
		return false
	}
	l.lastContact[inc], l.heard[inc] = now, true
	l.hosts[id] = hostOf(from)
	delete(l.restarting, id)
	delete(l.joining, id)
	return true
}

// A restart is a node's pending request to join.
type restart struct {
	at   int64 // when it asked last
	join command
}

// restartTimeout is how long a request to join stays pending.
const restartTimeout = 2 * time.Second

// mayJoin records a request to join and returns the command to log. It returns false until
// every member has sent a heartbeat, is restarting too, or has been expelled. The node
// then asks again.
//
// So after a power cut all returning nodes join in one step. An epoch that mixed dead and
// living members would make the living wait for the dead.
func (l *leadership) mayJoin(c command, members []cluster.Process, now int64) (command, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.restarting[c.id] = restart{now, c}
	joins := []command{c}
	for _, m := range members {
		switch {
		case l.heard[m.Incarnation] || m.NodeID == c.id:
		case l.restartsLocked(m.NodeID, now):
			joins = append(joins, l.restarting[m.NodeID].join)
		default:
			return command{}, false
		}
	}
	if len(joins) == 1 {
		return c, true
	}
	return joinAll(joins), true
}

func (l *leadership) restartsLocked(id string, now int64) bool {
	r, ok := l.restarting[id]
	return ok && now-r.at <= int64(restartTimeout)
}

// hostOf returns the host of an address, or an empty string for this process.
func hostOf(addr string) string {
	host, _, _ := net.SplitHostPort(addr)
	return host
}
