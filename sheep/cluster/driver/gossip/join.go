package gossip

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"sheepdog/sheep/cluster"
)

// searchReport is how often a node says in its log that it finds no cluster.
const searchReport = 10 * time.Second

// join has the leader replicate the log to this node, and logs its join.
func (d *Driver) join(ctx context.Context, hello []byte) {
	defer close(d.joinLogged)
	followed := make(chan error, 1)
	go func() { followed <- d.awaitNewest(ctx) }()
	err := d.findCluster(ctx)
	if newer := <-followed; err == nil {
		err = newer
	}
	if err == nil {
		go d.stayServer(ctx)
		err = d.Sync(ctx) // writes wait for every member, so a node joins only when it has the log
	}
	if err == nil {
		err = d.logJoin(ctx, hello)
	}
	if errors.Is(err, cluster.ErrDeparted) { // it joined and was expelled before it got the answer
		err = fmt.Errorf("%w: %w", cluster.ErrRejoin, err)
	}
	if err != nil && ctx.Err() == nil {
		d.fail(fmt.Errorf("join the cluster: %w", err))
	}
}

// stayServer repeats addSelf until the join is delivered. A leader may remove this server
// as absent meanwhile, and Raft sends nothing to a removed server.
func (d *Driver) stayServer(ctx context.Context) {
	for {
		select {
		case <-d.stopped:
			return
		case <-ctx.Done():
			return
		case <-time.After(d.cfg.Lease):
		}
		d.mu.Lock()
		delivered := slices.ContainsFunc(d.state.Members, func(m cluster.Process) bool { return m.Incarnation == d.inc })
		d.mu.Unlock()
		if delivered {
			return
		}
		d.addSelf(ctx)
	}
}

// logJoin logs this member's join, which also grants the first lease. That is safe: a
// majority has accepted the entry from the leader after the lease began.
func (d *Driver) logJoin(ctx context.Context, hello []byte) error {
	if d.joinAsked.Store(true); d.leaving.Load() {
		return nil
	}
	c := command{kind: commandJoin, inc: d.inc, time: time.Now().UnixNano(), id: d.data.id, data: hello}
	body := c.append(nil)
	return d.retry(ctx, func(ctx context.Context) error {
		asked := d.cfg.Clock()
		err := d.askLeader(ctx, pathApply, body, nil, func() error { return d.apply(ctx, body, "") })
		if err == nil {
			d.leaseStart.CompareAndSwap(0, asked)
		}
		return err
	})
}

// receive delivers v. If v has this member's join, the renewals of its lease begin.
func (d *Driver) receive(ctx context.Context, wg *sync.WaitGroup, v delivery, m cluster.Machine) error {
	joining := v.has(d.inc, cluster.EntryJoin) && !d.joined
	if joining {
		d.awaitLease()
	}
	err := d.deliver(v, m)
	if joining && err == nil {
		d.joined = true
		wg.Go(func() { d.keepLease(ctx) })
	}
	return err
}

// awaitLease delays the delivery of this member's join until it has its first lease. The
// join is committed, so the leader's answer is on its way.
func (d *Driver) awaitLease() {
	select {
	case <-d.joinLogged:
	case <-time.After(d.cfg.Lease):
	}
}

// findCluster returns when a leader replicates its log to this node.
func (d *Driver) findCluster(ctx context.Context) error {
	pause := firstRetry
	var reported time.Time
	began := time.Now()
	for {
		if err := d.ended(); err != nil {
			return err
		}
		changed := d.wake.wait()
		err := d.search(ctx)
		if err == nil {
			err = d.addSelf(ctx)
		}
		if err == nil || d.isFinal(err) {
			return err
		}
		if now := time.Now(); now.Sub(began) > searchReport/2 && now.Sub(reported) > searchReport {
			reported = now
			d.log.Warn("found no cluster that lets this node in yet, and goes on asking",
				"asked", strings.Join(d.knownAddresses(ctx), " "), "err", err)
		}
		select {
		case <-changed:
		case <-time.After(pause):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		pause = min(2*pause, lastRetry)
	}
}

// addSelf asks the leader to add this node to Raft's servers. If Raft knows no working
// leader, addSelf asks the other nodes for one.
func (d *Driver) addSelf(ctx context.Context) error {
	l, err := d.leader()
	if err == nil && l.ID != "" {
		if err = d.addSelfAt(ctx, l); err == nil || errors.Is(err, errOtherCluster) {
			return err
		}
	}
	all := err
	var refused error // by a node that this one was told to join
	for _, addr := range d.knownAddresses(ctx) {
		err := d.addSelfBy(ctx, addr)
		switch {
		case err == nil:
			return nil
		case !errors.Is(err, errOtherCluster):
			all = errors.Join(all, err)
		case d.book.has(addr): // a former node's machine is now in another cluster; that is not final
			all = errors.Join(all, errors.New(err.Error()))
		default:
			refused = err
		}
	}
	if refused != nil && !errors.Is(all, errNotLeader) {
		return refused // and nobody of its own cluster answers
	}
	if all == nil {
		all = errNotLeader
	}
	return all
}

// addSelfBy asks the leader that the node at addr knows of.
func (d *Driver) addSelfBy(ctx context.Context, addr string) error {
	ctx, cancel := context.WithTimeout(ctx, d.cfg.Lease/4)
	defer cancel()
	var l leaderAnswer
	if err := d.post(ctx, addr, pathLeader, struct{}{}, &l); err != nil {
		return err
	}
	if l.ID == "" {
		return fmt.Errorf("%s: %w, and knows of none that does", addr, errNotLeader)
	}
	return d.addSelfAt(ctx, l) // also if that is this node: Raft has to know its new address
}

// addSelfAt asks the leader l to add this node. It fails if l leads another timeline.
func (d *Driver) addSelfAt(ctx context.Context, l leaderAnswer) error {
	if l.ID != d.data.id {
		if _, err := d.askStatus(ctx, l.Addr); err != nil {
			return err
		}
	}
	q := addServerRequest{ID: d.data.id, Addr: d.mux.advertise.String(), Cluster: d.clusterID().append(nil)}
	var a addServerAnswer
	err := d.askAt(ctx, l, pathAddServer, q, &a, func() (err error) {
		a, err = d.addServer(ctx, q)
		return err
	})
	if err != nil {
		return err
	}
	id, err := decodeClusterID(a.Cluster)
	if err != nil {
		return err
	}
	if id != d.clusterID() {
		d.heardOf(id)
		return fmt.Errorf("%w of this node's timeline %v: %s leads %v", errNotLeader, d.clusterID(), l.Addr, id)
	}
	return nil
}

// addServer adds a node to Raft's servers; only the leader does.
func (d *Driver) addServer(ctx context.Context, q addServerRequest) (addServerAnswer, error) {
	l, err := d.leading()
	if err != nil {
		return addServerAnswer{}, err
	}
	theirs, err := decodeClusterID(q.Cluster)
	if err != nil {
		return addServerAnswer{}, err
	}
	own := d.clusterID()
	a := addServerAnswer{Cluster: own.append(nil)}
	switch {
	case q.ID == "" || len(q.ID) > 64 || q.Addr == "":
		return a, errBadCommand
	case !theirs.known():
		return a, fmt.Errorf("%w: the node names no cluster", errBadCommand)
	case theirs.uuid != own.uuid:
		return a, fmt.Errorf("%w: the log of %s tells of cluster %v, this is %v; "+
			"if it is to forget the other one, remove the directory \"gossip\" of its store, or all of the store if it was formatted there", errOtherCluster, q.Addr, theirs, own)
	case theirs != own: // one of the two has to follow the other
		d.heardOf(theirs)
		return a, nil
	}
	if err := d.book.verify(ctx, q.ID, q.Addr); err != nil {
		return a, fmt.Errorf("%w: the leader does not reach the node at %s: %w", errNotLeader, q.Addr, err)
	}
	l.mu.Lock()
	l.joining[q.ID] = d.cfg.Clock()
	l.mu.Unlock()
	if d.configuredAddress(q.ID) == q.Addr {
		return a, nil
	}
	if err := d.vacate(q.Addr, q.ID); err != nil {
		return a, fmt.Errorf("%w: %w", errNotLeader, err)
	}
	done := d.raft.AddNonvoter(raft.ServerID(q.ID), raft.ServerAddress(q.Addr), 0, applyTimeout)
	if err := done.Error(); err != nil {
		return a, fmt.Errorf("%w: %w", errNotLeader, err)
	}
	d.log.Info("a node follows the log", "node", q.Addr, "id", q.ID)
	d.wake.fire()
	return a, nil
}

// vacate removes a departed server whose address now belongs to the node id, as after a
// disk replacement. Raft allows each address only once.
func (d *Driver) vacate(addr, id string) error {
	for _, s := range d.servers() {
		if string(s.Address) != addr || string(s.ID) == id {
			continue
		}
		if string(s.ID) == d.data.id || slices.ContainsFunc(d.members(), func(m cluster.Process) bool { return m.NodeID == string(s.ID) }) {
			return fmt.Errorf("node %s has the address %s and has not left yet", s.ID, addr)
		}
		if err := d.raft.RemoveServer(s.ID, 0, applyTimeout).Error(); err != nil {
			return fmt.Errorf("remove node %s, whose address %s node %s has now: %w", s.ID, addr, id, err)
		}
		d.log.Info("a node has left for good, another one has its address", "node", addr, "id", s.ID)
	}
	return nil
}

// knownAddresses returns the addresses of nodes that this one has ever heard of,
// its seeds first.
func (d *Driver) knownAddresses(ctx context.Context) []string {
	addrs := append(d.seeds(ctx), d.discovery.addresses()...)
	for _, s := range d.servers() {
		if string(s.ID) != d.data.id && d.addressOf(string(s.ID)) == "" {
			addrs = append(addrs, string(s.Address))
		}
	}
	if peers, err := d.data.peers(); err == nil {
		for _, addr := range peers {
			addrs = append(addrs, addr)
		}
	}
	var known []string
	for _, addr := range addrs {
		if addr != d.mux.advertise.String() && !slices.Contains(known, addr) {
			known = append(known, addr)
		}
	}
	return known
}
