package gossip

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
)

// No time of listening proves that there is no cluster. So a founding is tentative until
// the cluster is in use. Clusters with one key have a rank: one that is not tentative comes
// first, then the one with the lowest ID. The nodes of a tentative cluster move to any
// cluster that outranks theirs. They only ever move up, so they end in one cluster.

// errSeveral ends the search of a node that cannot know which cluster is meant.
var errSeveral = errors.New("several clusters with this key are in use")

// isTentative reports whether this node would give its cluster up.
func (d *Driver) isTentative() bool { return !d.cfg.NewCluster && !d.cfg.InUse() }

// discover is the search of a node that has a key and no seeds. The node joins the best
// cluster of its neighbours. If they have none, the one with the lowest ID founds it.
func (d *Driver) discover(ctx context.Context) error {
	d.setFounder(d.data.id)
	listened := time.Since(d.began)
	neighbours := d.askNeighbours(ctx)
	best, err := bestCluster(neighbours)
	switch {
	case err != nil:
		return err
	case best.cluster.known() && listened >= d.cfg.FoundAfter/2: // a second cluster has been heard by then
		d.log.Info("this node joins the cluster of a neighbour with the same key", "node", best.addr, "cluster", best.cluster)
		d.book.note(best.ID, best.addr)
		d.setClusterID(best.cluster)
		return nil
	case listened < d.cfg.FoundAfter:
		return fmt.Errorf("%w: it listens for neighbours", errNotLeader)
	}
	for _, s := range neighbours {
		if s.Founder == s.ID && s.ID < d.data.id {
			return fmt.Errorf("%w: the neighbour %s is to begin the cluster", errNotLeader, s.addr)
		}
	}
	d.log.Info("no cluster with this key answers on this network; if there is one elsewhere, restart with -c gossip:ADDRESS of one of its machines")
	return d.found()
}

// askNeighbours returns the status of the nodes whose cluster this one may choose, as far
// as they answer. These are its callers, and its seeds or else the senders of beacons.
func (d *Driver) askNeighbours(ctx context.Context) []nodeStatus {
	d.mu.Lock()
	addrs := slices.Clone(d.cfg.Seeds)
	if len(addrs) == 0 {
		addrs = slices.Clone(d.neighbours)
	}
	for _, c := range d.callers {
		addrs = append(addrs, c.addr)
	}
	d.mu.Unlock()
	slices.Sort(addrs)
	var answers []nodeStatus
	for _, s := range d.askEach(ctx, slices.Compact(addrs)) {
		if s.err == nil && s.status.ID != d.data.id {
			answers = append(answers, s.status)
		}
	}
	return answers
}

// bestCluster returns a node of the cluster with the highest rank, or the zero status.
func bestCluster(nodes []nodeStatus) (best nodeStatus, err error) {
	for _, s := range nodes {
		switch {
		case !s.cluster.known():
		case !best.cluster.known() || best.Tentative && s.outranks(best.cluster):
			best = s
		case !s.Tentative && s.cluster.uuid != best.cluster.uuid:
			return nodeStatus{}, fmt.Errorf("%w, at %s and at %s: choose one with -c gossip:ADDRESS", errSeveral, best.addr, s.addr)
		}
	}
	return best, nil
}

// outranks reports whether the node's cluster ranks above a tentative one.
func (s nodeStatus) outranks(tentative clusterID) bool {
	return s.cluster.known() && (!s.Tentative || bytes.Compare(s.cluster.uuid[:], tentative.uuid[:]) < 0)
}

// guardFounding gives up this node's cluster if its founding turns out to be a mistake. It
// returns once the cluster is no longer tentative.
func (d *Driver) guardFounding(ctx context.Context) {
	tick := time.NewTicker(rejoinEvery)
	defer tick.Stop()
	for !d.clusterID().known() || d.isTentative() {
		giveWay := d.moveUp
		if d.cfg.Keys.Open() {
			giveWay = d.yieldToCaller
		}
		if err := giveWay(ctx); err != nil {
			d.fail(err)
			return
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
	d.settled.Store(true)
}

// moveUp has the next start join a cluster that outranks this node's, and returns the reason
// to restart. It returns nil if there is none, or if a node of this cluster is not tentative.
func (d *Driver) moveUp(ctx context.Context) error {
	own := d.clusterID()
	if !own.known() {
		return nil
	}
	best, err := bestCluster(d.askNeighbours(ctx))
	if err != nil {
		d.strangers.Log(d.log, "this node stays in its empty cluster", "err", err)
		return nil
	}
	if best.cluster.uuid == own.uuid || !best.outranks(own) ||
		slices.ContainsFunc(d.probeAll(ctx), func(s nodeStatus) bool { return !s.Tentative }) {
		return nil
	}
	if !slices.Contains(d.cfg.Seeds, best.addr) {
		d.book.note(best.ID, best.addr)
	}
	reason := fmt.Sprintf("its cluster %v is empty, and cluster %v at %s has the same key", own, best.cluster, best.addr)
	return cmp.Or(d.data.rejoin(best.cluster), rejoining(reason))
}

// yieldToCaller is moveUp for an open cluster, where a call proves nothing. A founder that
// is alone gives its cluster up, but does not follow the caller.
func (d *Driver) yieldToCaller(ctx context.Context) error {
	founded, err := d.data.hasFounded(d.clusterID())
	if err != nil || !founded || len(d.members()) != 1 || !d.isTentative() {
		return nil
	}
	c, err := d.calledBy(ctx)
	if err == nil {
		return nil
	}
	return cmp.Or(d.data.setCaller(c), d.data.rejoin(clusterID{}), rejoining(err.Error()))
}
