package gossip

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"sheepdog/sheep/base/wait"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/cluster/driver/gossip/internal/fsm"
)

// searchReport is how often a node says in its log that it finds no cluster.
const searchReport = 10 * time.Second

// A joiner is the part of a Driver that makes this process a member.
type joiner struct {
	d      *Driver
	asked  atomic.Bool   // the join may be on the way to the log
	logged chan struct{} // closed when the join is logged, or never will be
}

// join has the leader replicate the log to this node, and logs its join.
func (j *joiner) join(ctx context.Context, hello []byte) {
	defer close(j.logged)
	followed := make(chan error, 1)
	go func() { followed <- j.d.timelines.awaitNewest(ctx) }()
	err := j.findCluster(ctx)
	if newer := <-followed; err == nil {
		err = newer
	}
	if err == nil {
		go j.stayServer(ctx)
		err = j.d.Sync(ctx) // writes wait for every member, so a node joins only when it has the log
	}
	if err == nil {
		err = j.logJoin(ctx, hello)
	}
	if errors.Is(err, cluster.ErrDeparted) { // it joined and was expelled before it got the answer
		err = fmt.Errorf("%w: %w", cluster.ErrRejoin, err)
	}
	if err != nil && ctx.Err() == nil {
		j.d.fail(fmt.Errorf("join the cluster: %w", err))
	}
}

// stayServer repeats addSelf until the join is delivered. A leader may remove this server
// as absent meanwhile, and Raft sends nothing to a removed server.
func (j *joiner) stayServer(ctx context.Context) {
	for {
		select {
		case <-j.d.stopped:
			return
		case <-ctx.Done():
			return
		case <-time.After(j.d.cfg.Lease):
		}
		if _, delivered := j.d.applier.member(j.d.inc); delivered {
			return
		}
		j.addSelf(ctx)
	}
}

// logJoin logs this member's join, which also grants the first lease. That is safe: a
// majority has accepted the entry from the leader after the lease began.
func (j *joiner) logJoin(ctx context.Context, hello []byte) error {
	if j.asked.Store(true); j.d.leaving.Load() {
		return nil
	}
	c := fsm.Command{Kind: fsm.KindJoin, Member: j.d.inc, Time: time.Now().UnixNano(), ID: j.d.data.ID, Data: hello}
	body := c.Append(nil)
	return j.d.retry(ctx, func(ctx context.Context) error {
		asked := j.d.cfg.Clock()
		err := j.d.askLeader(ctx, pathApply, body, nil, func() error { return j.d.leads.apply(ctx, body, "") })
		if err == nil {
			j.d.lease.start.CompareAndSwap(0, asked)
		}
		return err
	})
}

// awaitLease delays the delivery of this member's join until it has its first lease. The
// join is committed, so the leader's answer is on its way.
func (j *joiner) awaitLease() {
	select {
	case <-j.logged:
	case <-time.After(j.d.cfg.Lease):
	}
}

// findCluster returns when a leader replicates its log to this node.
func (j *joiner) findCluster(ctx context.Context) error {
	pauses := wait.Backoff{First: firstRetry, Max: lastRetry}
	var reported time.Time
	began := time.Now()
	for {
		if err := j.d.ended(); err != nil {
			return err
		}
		changed := j.d.wake.Next()
		err := j.d.founding.search(ctx)
		if err == nil {
			err = j.addSelf(ctx)
		}
		if err == nil || j.d.founding.isFinal(err) {
			return err
		}
		if now := time.Now(); now.Sub(began) > searchReport/2 && now.Sub(reported) > searchReport {
			reported = now
			j.d.log.Warn("found no cluster that lets this node in yet, and continues asking",
				"asked", strings.Join(j.d.knownAddresses(ctx), " "), "err", err)
		}
		select {
		case <-changed:
		case <-time.After(pauses.Next()):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// addSelf asks the leader to add this node to Raft's servers. If Raft knows no working
// leader, addSelf asks the other nodes for one.
func (j *joiner) addSelf(ctx context.Context) error {
	l, err := j.d.leader()
	if err == nil && l.ID != "" {
		if err = j.addSelfAt(ctx, l); err == nil || errors.Is(err, errOtherCluster) {
			return err
		}
	}
	all := err
	var refused error // by a node that this one was told to join
	for _, addr := range j.d.knownAddresses(ctx) {
		err := j.addSelfBy(ctx, addr)
		switch {
		case err == nil:
			return nil
		case !errors.Is(err, errOtherCluster):
			all = errors.Join(all, err)
		case j.d.book.has(addr): // a former node's machine is now in another cluster; that is not final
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
func (j *joiner) addSelfBy(ctx context.Context, addr string) error {
	ctx, cancel := context.WithTimeout(ctx, j.d.cfg.Lease/4)
	defer cancel()
	var l leaderAnswer
	if err := j.d.post(ctx, addr, pathLeader, struct{}{}, &l); err != nil {
		return err
	}
	if l.ID == "" {
		return fmt.Errorf("%s: %w, and knows of none that does", addr, errNotLeader)
	}
	return j.addSelfAt(ctx, l) // also if that is this node: Raft has to know its new address
}

// addSelfAt asks the leader l to add this node. It fails if l leads another timeline.
func (j *joiner) addSelfAt(ctx context.Context, l leaderAnswer) error {
	if l.ID != j.d.data.ID {
		if _, err := j.d.askStatus(ctx, l.Addr); err != nil {
			return err
		}
	}
	q := addServerRequest{ID: j.d.data.ID, Addr: j.d.mux.Advertise.String(), Cluster: j.d.clusterID().Append(nil)}
	var a addServerAnswer
	err := j.d.askAt(ctx, l, pathAddServer, q, &a, func() (err error) {
		a, err = j.d.leads.addServer(ctx, q)
		return err
	})
	if err != nil {
		return err
	}
	id, err := fsm.DecodeClusterID(a.Cluster)
	if err != nil {
		return err
	}
	if id != j.d.clusterID() {
		j.d.timelines.heardOf(id)
		return fmt.Errorf("%w of this node's timeline %v: %s leads %v", errNotLeader, j.d.clusterID(), l.Addr, id)
	}
	return nil
}
