package gossip

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/base/wait"
	"sheepdog/sheep/cluster"
)

// A lease is this member's right to serve.
type lease struct {
	d     *Driver
	start atomic.Int64 // the lease counts from here; 0 before the first renewal, -1 after the membership
}

// keep renews the lease until ctx is done. Members whose clocks agree ask at the same moments, so
// that the leader wakes up once for all of them.
func (ls *lease) keep(ctx context.Context) {
	every := ls.d.cfg.Heartbeat
	if wait.Sleep(ctx, time.Until(time.Now().Truncate(every).Add(every))) != nil {
		return
	}
	tick := time.NewTicker(every)
	defer tick.Stop()
	var ahead target
	complained := false
	for {
		err := ls.renew(ctx, &ahead)
		switch {
		case ls.start.Load() < 0:
			return
		case errors.Is(err, cluster.ErrDeparted) && ls.d.leaving.Load():
			return
		case errors.Is(err, cluster.ErrDeparted):
			ls.d.fail(expelled("the cluster has continued without this node"))
			return
		case err == nil && complained:
			ls.d.log.Info("the lease of this node is renewed again")
			complained = false
		case err != nil && !complained && ctx.Err() == nil && ls.d.Lease() != nil:
			ls.d.log.Warn("the lease of this node has run out, it waits for the others", "err", err)
			complained = true
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// A target is a log index that this process must reach within half a lease.
type target struct {
	raftIndex uint64
	since     int64 // when it was set
}

// renew asks the leader to renew this member's lease. The lease counts from before the
// request. An unhealthy member gets no renewal but still asks: it may lag because it was
// expelled, and would not learn that otherwise.
func (ls *lease) renew(ctx context.Context, ahead *target) error {
	unfit := ls.healthy(ahead)
	timeout := max(ls.d.cfg.Lease/4, 2*ls.d.cfg.Heartbeat)
	asking, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	last, now := ls.start.Load(), ls.d.cfg.Clock()
	if last < 0 {
		return errNotMember
	}
	q := renewRequest{ls.d.inc, unfit != nil}
	var a indexAnswer
	err := ls.d.askLeader(asking, pathRenew, q, &a, func() (err error) {
		a, err = ls.d.leads.renew(asking, q, "")
		return err
	})
	if err != nil && !errors.Is(err, cluster.ErrDeparted) && ls.d.Lease() != nil && ls.hasDeparted(ctx, timeout) {
		err = cluster.ErrDeparted
	}
	if unfit != nil && !errors.Is(err, cluster.ErrDeparted) {
		err = unfit
	}
	if err != nil {
		return err
	}
	ls.start.CompareAndSwap(last, now) // unless the membership has ended meanwhile
	if ls.d.applier.hasApplied(ahead.raftIndex) {
		*ahead = target{a.Index, now}
	}
	return nil
}

// maxProbes is how many nodes hasDeparted asks at a time.
const maxProbes = 5

// hasDeparted reports whether this process has been expelled. Raft sends nothing to a
// removed server, so hasDeparted finds the leader through other nodes. It ignores nodes
// that now belong to another cluster, whose leader would deny any member of ours.
func (ls *lease) hasDeparted(ctx context.Context, timeout time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	addrs := ls.d.knownAddresses(ctx)
	rand.Shuffle(len(addrs), func(i, k int) { addrs[i], addrs[k] = addrs[k], addrs[i] })
	addrs = addrs[:min(len(addrs), maxProbes)]
	answers := make(chan error, len(addrs))
	for _, addr := range addrs {
		go func() {
			var l leaderAnswer
			s, err := ls.d.askStatus(ctx, addr)
			if err == nil && s.cluster == ls.d.clusterID() {
				err = ls.d.post(ctx, addr, pathLeader, struct{}{}, &l)
			}
			if err == nil && l.ID != ls.d.data.ID {
				var a indexAnswer
				err = ls.d.askAt(ctx, l, pathRenew, renewRequest{ls.d.inc, true}, &a, nil)
			}
			answers <- err
		}()
	}
	for range addrs {
		if errors.Is(<-answers, cluster.ErrDeparted) {
			return true
		}
	}
	return false
}

// healthy returns an error if this process must not renew its lease: it lags behind the
// log, or its store does not answer.
func (ls *lease) healthy(ahead *target) error {
	if late := time.Duration(ls.d.cfg.Clock() - ahead.since); !ls.d.applier.hasApplied(ahead.raftIndex) && late > ls.d.cfg.Lease/2 {
		return fmt.Errorf("%w: behind the log for %v", sheep.ErrCluster, late.Round(time.Millisecond))
	}
	if ls.d.self.Health != nil {
		return ls.d.self.Health()
	}
	return nil
}

// Lease implements cluster.Driver.
func (d *Driver) Lease() error {
	last := d.lease.start.Load()
	if last <= 0 {
		return errNotMember
	}
	if d.cfg.Clock()-last >= int64(d.cfg.Lease) {
		return errLapsed
	}
	return nil
}
