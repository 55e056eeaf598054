package gossip

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
)

// keepLease renews the lease until ctx is done.
func (d *Driver) keepLease(ctx context.Context) {
	tick := time.NewTicker(d.cfg.Heartbeat)
	defer tick.Stop()
	var ahead target
	complained := false
	for {
		err := d.renewOwn(ctx, &ahead)
		switch {
		case d.leaseStart.Load() < 0:
			return
		case errors.Is(err, cluster.ErrDeparted) && d.leaving.Load():
			return
		case errors.Is(err, cluster.ErrDeparted):
			d.fail(expelled("the cluster has gone on without this node"))
			return
		case err == nil && complained:
			d.log.Info("the lease of this node is renewed again")
			complained = false
		case err != nil && !complained && ctx.Err() == nil && d.Lease() != nil:
			d.log.Warn("the lease of this node has run out, it waits for the others", "err", err)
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

// renewOwn asks the leader to renew this member's lease. The lease counts from before the
// request. An unhealthy member gets no renewal but still asks: it may lag because it was
// expelled, and would not learn that otherwise.
func (d *Driver) renewOwn(ctx context.Context, ahead *target) error {
	unfit := d.healthy(ahead)
	timeout := max(d.cfg.Lease/4, 2*d.cfg.Heartbeat)
	asking, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	last, now := d.leaseStart.Load(), d.cfg.Clock()
	if last < 0 {
		return errNotMember
	}
	q := renewRequest{d.inc, unfit != nil}
	var a indexAnswer
	err := d.askLeader(asking, pathRenew, q, &a, func() (err error) {
		a, err = d.renew(asking, q, "")
		return err
	})
	if err != nil && !errors.Is(err, cluster.ErrDeparted) && d.Lease() != nil && d.hasDeparted(ctx, timeout) {
		err = cluster.ErrDeparted
	}
	if unfit != nil && !errors.Is(err, cluster.ErrDeparted) {
		err = unfit
	}
	if err != nil {
		return err
	}
	d.leaseStart.CompareAndSwap(last, now) // unless the membership has ended meanwhile
	if d.hasApplied(ahead.raftIndex) {
		*ahead = target{a.Index, now}
	}
	return nil
}

// maxProbes is how many nodes hasDeparted asks at a time.
const maxProbes = 5

// hasDeparted reports whether this process has been expelled. Raft sends nothing to a
// removed server, so hasDeparted finds the leader through other nodes. It ignores nodes
// that now belong to another cluster, whose leader would deny any member of ours.
func (d *Driver) hasDeparted(ctx context.Context, timeout time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	addrs := d.knownAddresses(ctx)
	rand.Shuffle(len(addrs), func(i, k int) { addrs[i], addrs[k] = addrs[k], addrs[i] })
	addrs = addrs[:min(len(addrs), maxProbes)]
	answers := make(chan error, len(addrs))
	for _, addr := range addrs {
		go func() {
			var l leaderAnswer
			s, err := d.askStatus(ctx, addr)
			if err == nil && s.cluster == d.clusterID() {
				err = d.post(ctx, addr, pathLeader, struct{}{}, &l)
			}
			if err == nil && l.ID != d.data.id {
				var a indexAnswer
				err = d.askAt(ctx, l, pathRenew, renewRequest{d.inc, true}, &a, nil)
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
func (d *Driver) healthy(ahead *target) error {
	if late := time.Duration(d.cfg.Clock() - ahead.since); !d.hasApplied(ahead.raftIndex) && late > d.cfg.Lease/2 {
		return fmt.Errorf("%w: behind the log for %v", sheep.ErrCluster, late.Round(time.Millisecond))
	}
	if d.health != nil {
		return d.health()
	}
	return nil
}

func (d *Driver) hasApplied(index uint64) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.applied >= index
}

// renew renews the lease of a member; only the leader does.
func (d *Driver) renew(ctx context.Context, q renewRequest, from string) (indexAnswer, error) {
	l, err := d.leading()
	if err != nil {
		return indexAnswer{}, err
	}
	d.mu.Lock()
	m, isMember := d.state.Member(q.Member)
	last := d.state.raftIndex
	d.mu.Unlock()
	switch {
	case !isMember:
		return indexAnswer{}, cluster.ErrDeparted
	case q.Unfit:
		return indexAnswer{}, errNotLeader // still a member, but without a renewal
	}
	if !l.contact(q.Member, m.NodeID, from, d.cfg.Clock()) {
		return indexAnswer{}, errors.New("the member is being expelled")
	}
	return indexAnswer{last}, d.verifyForLease(ctx, l)
}

// Lease implements cluster.Driver.
func (d *Driver) Lease() error {
	last := d.leaseStart.Load()
	if last <= 0 {
		return errNotMember
	}
	if d.cfg.Clock()-last >= int64(d.cfg.Lease) {
		return errLapsed
	}
	return nil
}
