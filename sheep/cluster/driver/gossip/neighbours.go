package gossip

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"sheepdog/sheep/cluster/driver/gossip/internal/fsm"
)

// No time of listening proves that there is no cluster. So a founding is tentative until
// the cluster is in use. Clusters with one key have a rank: one that is not tentative comes
// first, then the one with the lowest ID. The nodes of a tentative cluster move to any
// cluster that outranks theirs. They only ever move up, so they end in one cluster.

// errSeveral ends the search of a node that cannot know which cluster is meant.
var errSeveral = errors.New("several clusters with this key are in use")

// isTentative reports whether this node would give its cluster up.
func (f *founding) isTentative() bool { return !f.d.cfg.NewCluster && !f.d.cfg.InUse() }

// discover is the search of a node that has a key and no seeds. The node joins the best
// cluster of its neighbours. If they have none, the one with the lowest ID founds it.
func (f *founding) discover(ctx context.Context) error {
	f.setFounder(f.d.data.ID)
	listened := time.Since(f.began)
	neighbours := f.askNeighbours(ctx)
	best, err := bestCluster(neighbours)
	switch {
	case err != nil:
		return err
	case best.cluster.Known() && listened >= f.d.cfg.FoundAfter/2: // a second cluster has been heard by then
		f.d.log.Info("this node joins the cluster of a neighbour with the same key", "node", best.addr, "cluster", best.cluster)
		f.d.book.note(best.ID, best.addr)
		f.d.setClusterID(best.cluster)
		return nil
	case listened < f.d.cfg.FoundAfter:
		return fmt.Errorf("%w: it listens for neighbours", errNotLeader)
	}
	for _, s := range neighbours {
		if s.Founder == s.ID && s.ID < f.d.data.ID {
			return fmt.Errorf("%w: the neighbour %s is to begin the cluster", errNotLeader, s.addr)
		}
	}
	f.d.log.Info("no cluster with this key answers on this network; if there is one elsewhere, restart with -c gossip:ADDRESS of one of its machines")
	return f.found()
}

// askNeighbours returns the status of the nodes whose cluster this one may choose, as far
// as they answer. These are its callers, and its seeds or else the senders of beacons.
func (f *founding) askNeighbours(ctx context.Context) []nodeStatus {
	f.mu.Lock()
	addrs := slices.Clone(f.d.cfg.Seeds)
	if len(addrs) == 0 {
		addrs = slices.Clone(f.neighbours)
	}
	for _, c := range f.callers {
		addrs = append(addrs, c.Addr)
	}
	f.mu.Unlock()
	slices.Sort(addrs)
	var answers []nodeStatus
	for _, s := range f.d.askEach(ctx, slices.Compact(addrs)) {
		if s.err == nil && s.status.ID != f.d.data.ID {
			answers = append(answers, s.status)
		}
	}
	return answers
}

// bestCluster returns a node of the cluster with the highest rank, or the zero status.
func bestCluster(nodes []nodeStatus) (best nodeStatus, err error) {
	for _, s := range nodes {
		switch {
		case !s.cluster.Known():
		case !best.cluster.Known() || best.Tentative && s.outranks(best.cluster):
			best = s
		case !s.Tentative && s.cluster.UUID != best.cluster.UUID:
			return nodeStatus{}, fmt.Errorf("%w, at %s and at %s: choose one with -c gossip:ADDRESS", errSeveral, best.addr, s.addr)
		}
	}
	return best, nil
}

// outranks reports whether the node's cluster ranks above a tentative one.
func (s nodeStatus) outranks(tentative fsm.ClusterID) bool {
	return s.cluster.Known() && (!s.Tentative || bytes.Compare(s.cluster.UUID[:], tentative.UUID[:]) < 0)
}

// guard gives up this node's cluster if its founding turns out to be a mistake. It
// returns once the cluster is no longer tentative.
func (f *founding) guard(ctx context.Context) {
	tick := time.NewTicker(rejoinEvery)
	defer tick.Stop()
	for !f.d.clusterID().Known() || f.isTentative() {
		giveWay := f.moveUp
		if f.d.cfg.Keys.Open() {
			giveWay = f.yieldToCaller
		}
		if err := giveWay(ctx); err != nil {
			f.d.fail(err)
			return
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
	f.settled.Store(true)
}

// moveUp has the next start join a cluster that outranks this node's, and returns the reason
// to restart. It returns nil if there is none, or if a node of this cluster is not tentative.
func (f *founding) moveUp(ctx context.Context) error {
	own := f.d.clusterID()
	if !own.Known() {
		return nil
	}
	best, err := bestCluster(f.askNeighbours(ctx))
	if err != nil {
		f.strangers.Log(f.d.log, "this node stays in its empty cluster", "err", err)
		return nil
	}
	if best.cluster.UUID == own.UUID || !best.outranks(own) ||
		slices.ContainsFunc(f.d.probeAll(ctx), func(s nodeStatus) bool { return !s.Tentative }) {
		return nil
	}
	if !slices.Contains(f.d.cfg.Seeds, best.addr) {
		f.d.book.note(best.ID, best.addr)
	}
	reason := fmt.Sprintf("its cluster %v is empty, and cluster %v at %s has the same key", own, best.cluster, best.addr)
	return cmp.Or(f.d.data.Rejoin(best.cluster), rejoining(reason))
}

// yieldToCaller is moveUp for an open cluster, where a call proves nothing. A founder that
// is alone gives its cluster up, but does not follow the caller.
func (f *founding) yieldToCaller(ctx context.Context) error {
	founded, err := f.d.data.HasFounded(f.d.clusterID())
	if err != nil || !founded || len(f.d.applier.members()) != 1 || !f.isTentative() {
		return nil
	}
	c, err := f.calledBy(ctx)
	if err == nil {
		return nil
	}
	return cmp.Or(f.d.data.SetCaller(c), f.d.data.Rejoin(fsm.ClusterID{}), rejoining(err.Error()))
}
