package gossip

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/cluster/driver/gossip/internal/fsm"
)

// errNotLeader refuses a request that only the leader serves. The caller retries.
var errNotLeader = errors.New("this node does not lead the cluster")

// applyTimeout bounds the wait for room in Raft's queue.
const applyTimeout = 5 * time.Second

// A leader is the part of a Driver that acts while Raft has elected this node.
type leader struct {
	d       *Driver
	elected chan bool // Raft says whether this node leads
	entries appender

	mu      sync.Mutex
	current *leadership // guarded by mu; nil while this node does not lead
}

// lead leads until ctx is done. It is called when Raft has elected this
// node.
func (ld *leader) lead(ctx context.Context) {
	l, err := ld.establish()
	if err != nil {
		ld.d.log.Debug("begin to lead the cluster", "err", err)
		return
	}
	defer func() {
		ld.mu.Lock()
		ld.current = nil
		ld.mu.Unlock()
	}()
	ld.mu.Lock()
	ld.current = l
	ld.mu.Unlock()
	ld.d.log.Info("this node leads the cluster", "term", l.term)
	ld.d.wake.Fire()
	go l.watchSleep(ctx, ld.d.cfg)
	for {
		changed, members, pause := ld.d.wake.Next(), ld.d.applier.members(), ld.d.cfg.Heartbeat
		if dead := ld.d.deaths.among(members); len(dead) > 0 {
			ld.expel(l, members, l.exited(members, dead, ld.d.cfg, ld.d.cfg.Clock()), "its process has exited")
			pause /= 10
		}
		members = ld.d.applier.members()
		ld.expel(l, members, l.overdue(members, ld.d.cfg, ld.d.cfg.Clock()), fmt.Sprintf("not heard of for %v", ld.d.cfg.ExpelAfter))
		ld.adjustVoters(l)
		select {
		case <-time.After(pause):
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

// establish logs the start of a leadership. When it returns, this node's FSM has
// applied all commands of earlier leaders.
func (ld *leader) establish() (*leadership, error) {
	l := &leadership{
		id:          randomNumber(),
		lastContact: map[sheep.Incarnation]int64{}, hosts: map[string]string{}, heard: map[sheep.Incarnation]bool{},
		expelling: map[sheep.Incarnation]bool{}, restarting: map[string]restart{},
		joining: map[string]int64{}, absent: map[string]int64{},
	}
	c := fsm.Command{
		Kind: fsm.KindLeadership, Member: ld.d.inc, Time: time.Now().UnixNano(), Leadership: l.id, ID: ld.d.data.ID,
		Data: ld.d.clusterID().Append(nil),
	}
	if _, err := ld.entries.command(ld.d.raft, c.Append(nil)); err != nil {
		return nil, err
	}
	latest := ld.d.applier.lastElection()
	if latest.leadership != l.id {
		return nil, errNotLeader // another leader has taken over
	}
	l.term = latest.term
	l.awake = ld.d.cfg.Clock()
	return l, nil
}

// leading returns this node's leadership, or an error.
func (ld *leader) leading() (*leadership, error) {
	ld.mu.Lock()
	defer ld.mu.Unlock()
	if ld.current == nil || ld.d.raft.State() != raft.Leader {
		return nil, errNotLeader
	}
	return ld.current, nil
}

// mayLead returns an error if this node must give up leading, because its log hangs or its
// store is unhealthy. A node that is leaving may still lead with a bad store, so that it
// can log its leave.
func (d *Driver) mayLead() error {
	err := d.data.Hangs(d.cfg.ExpelAfter)
	if err == nil && d.self.Health != nil && !d.leaving.Load() {
		err = d.self.Health()
	}
	return err
}

// expel logs the leaves of members that certainly serve no more. They leave
// in one step. If no other member is alive, the step includes the next join. An epoch in
// between would have only dead members, and the cluster would wait for writes that they
// never made.
func (ld *leader) expel(l *leadership, members []cluster.Process, gone map[sheep.Incarnation]time.Duration, reason string) {
	if len(gone) == 0 {
		return
	}
	x := fsm.Expulsion{
		Alone:   l.hasNone(members, gone),
		Members: slices.Sorted(maps.Keys(gone)),
		Reason:  reason,
	}
	addrs := map[sheep.Incarnation]netip.AddrPort{}
	for inc := range gone {
		n, _ := ld.d.self.Locate(inc) // the machine forgets it with the leave
		addrs[inc] = n.Addr
	}
	c := fsm.Command{Kind: fsm.KindExpel, Time: time.Now().UnixNano(), Leadership: l.id, Data: x.Append(nil)}
	if _, err := ld.entries.command(ld.d.raft, c.Append(nil)); err != nil {
		ld.d.log.Debug("expel members", "err", err)
		return // Raft has another leader, or will elect this one anew
	}
	for inc, silent := range gone {
		ld.d.log.Warn("this node has expelled a member", "node", addrs[inc], "incarnation", inc, "reason", reason, "silent", silent.Round(time.Millisecond))
	}
}

// monitor runs lead while this node is Raft's leader. It fires d.wake at
// every change of leader.
func (ld *leader) monitor(ctx context.Context) {
	news := make(chan raft.Observation, 16)
	o := raft.NewObserver(news, false, func(o *raft.Observation) bool {
		_, ok := o.Data.(raft.LeaderObservation)
		return ok
	})
	ld.d.raft.RegisterObserver(o)
	defer ld.d.raft.DeregisterObserver(o)
	stop := func() {}
	for {
		select {
		case leads := <-ld.elected:
			stop()
			stop = func() {}
			if leads {
				stop = ld.startLead(ctx)
			}
			ld.d.wake.Fire()
		case <-news:
			ld.d.wake.Fire()
		case <-ctx.Done():
			stop()
			for { // Raft waits for this to be read
				select {
				case <-ld.elected:
				default:
					return
				}
			}
		}
	}
}

// startLead runs lead in a goroutine. stop ends it and waits for it.
func (ld *leader) startLead(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() { ld.lead(ctx) })
	return func() {
		cancel()
		wg.Wait()
	}
}

// electSelf starts an election at once if this node is the only voter.
func (d *Driver) electSelf() {
	if voters := d.voters(); len(voters) == 1 && string(voters[0].ID) == d.data.ID {
		d.startElection()
	}
}

// startElection makes this node a candidate, without the wait for Raft's timeouts.
func (d *Driver) startElection() {
	self := raft.ServerAddress(d.mux.Advertise.String())
	q := raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}}
	if err := d.trans.TimeoutNow(raft.ServerID(d.data.ID), self, &q, new(raft.TimeoutNowResponse)); err != nil {
		d.log.Debug("elect this node", "err", err)
	}
}
