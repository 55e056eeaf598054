package gossip

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/cluster/driver/gossip/internal/fsm"
)

var _ cluster.QuorumRecoverer = (*Driver)(nil)

// A quorum summarizes the nodes that can reach each other.
type quorum struct {
	newest  nodeStatus // has the newest log
	reached bool       // a majority of the voters that this log knows is there
	leased  bool       // somebody has a lease
}

// quorumOf finds the newest log among all, which must not be empty, and counts its voters.
func quorumOf(all []nodeStatus) quorum {
	q := quorum{newest: all[0]}
	for _, s := range all {
		q.leased = q.leased || s.Leased
		newer := s.cluster.Supersedes(q.newest.cluster)
		if s.cluster == q.newest.cluster {
			newer = cmp.Or(cmp.Compare(s.Term, q.newest.Term), cmp.Compare(s.Index, q.newest.Index)) > 0
		}
		if newer {
			q.newest = s
		}
	}
	present := 0
	for _, s := range all {
		if s.cluster == q.newest.cluster && slices.Contains(q.newest.Voters, s.ID) {
			present++
		}
	}
	q.reached = present > len(q.newest.Voters)/2
	return q
}

// RecoverQuorum implements cluster.QuorumRecoverer.
func (d *Driver) RecoverQuorum(ctx context.Context) (restart func(), err error) {
	if err := d.ended(); err != nil {
		return nil, err
	}
	if !d.clusterID().Known() {
		return nil, fmt.Errorf("%w: this node has never been in a cluster", errNotMember)
	}
	q, err := d.timelines.awaitLeases(ctx)
	if err == nil {
		err = d.timelines.refuseFork(ctx)
	}
	if err != nil {
		return nil, fmt.Errorf("recover without a majority: %w", err)
	}
	id, err := q.newest.cluster.Next(uint32(randomNumber()))
	if err != nil {
		return nil, fmt.Errorf("recover without a majority: %w", err)
	}
	d.log.Warn("recovery without a majority is forced", "cluster", id, "node", cmp.Or(q.newest.addr, d.mux.Advertise.String()), "term", q.newest.Term, "index", q.newest.Index)
	if q.newest.ID == d.data.ID {
		return d.timelines.beginTimeline(id)
	}
	ctx, cancel := context.WithTimeout(ctx, d.attempt())
	defer cancel()
	if err := d.post(ctx, q.newest.addr, pathRecover, recoverRequest{ID: q.newest.ID, Cluster: id.Append(nil)}, nil); err != nil {
		return nil, fmt.Errorf("recover without a majority: %w: %w", sheep.ErrCluster, err)
	}
	return func() { d.timelines.heardOf(id) }, nil
}

// awaitLeases returns when no node that can be reached has a lease any more: until
// then it may serve. It returns cluster.ErrQuorum if a majority can be reached.
func (t *timelines) awaitLeases(ctx context.Context) (quorum, error) {
	over := time.After(2 * t.d.cfg.Lease)
	for {
		q := quorumOf(t.d.probeAll(ctx))
		switch {
		case q.reached:
			return q, cluster.ErrQuorum
		case !q.leased:
			return q, nil
		}
		select {
		case <-time.After(t.d.cfg.Heartbeat):
		case <-over:
			return q, fmt.Errorf("%w: a leader is still heard of", cluster.ErrQuorum)
		case <-ctx.Done():
			return q, context.Cause(ctx)
		}
	}
}

// beginTimeline asks the next incarnation of this node to begin the timeline id. restart
// ends the current one.
func (t *timelines) beginTimeline(id fsm.ClusterID) (restart func(), err error) {
	switch {
	case !id.Follows(t.d.clusterID()):
		return nil, fmt.Errorf("%w: recovery was forced by somebody else", sheep.ErrAgain)
	case t.d.Lease() == nil:
		return nil, cluster.ErrQuorum
	case !t.recovering.CompareAndSwap(false, true):
		return nil, fmt.Errorf("%w: recovery is being forced already", sheep.ErrAgain)
	}
	if err := t.d.data.AskRecovery(id); err != nil {
		t.recovering.Store(false)
		return nil, err
	}
	return func() { t.d.fail(rejoining("recovery was forced: this node begins a new log")) }, nil
}

// rejoining returns an error that makes the daemon start a new incarnation.
func rejoining(reason string) error {
	return fmt.Errorf("%w: %w: %s", sheep.ErrCluster, cluster.ErrRejoin, reason)
}

// isOvertaken reports whether a majority has come back since this node was asked to begin
// a timeline.
func (t *timelines) isOvertaken(ctx context.Context) bool {
	own := nodeStatus{ID: t.d.data.ID, cluster: t.d.clusterID()} // its log is not open yet
	return quorumOf(t.d.ask(ctx, own, t.d.rememberedAddresses(ctx))).reached
}

// recover begins the timeline id from this node's log. This node becomes the only voter,
// and uncommitted entries count as committed. After a crash the request is still there,
// and the next start repeats it.
func (t *timelines) recover(id fsm.ClusterID, conf *raft.Config, m cluster.Machine) error {
	t.d.setClusterID(id)
	old, err := raft.HasExistingState(t.d.data, t.d.data, t.d.snapshots)
	if err != nil {
		return err
	}
	servers := t.d.alone()
	if old {
		err = t.replay(m, func() error {
			return raft.RecoverCluster(conf, &t.d.applier, t.d.data, t.d.data, t.d.snapshots, t.d.trans, servers)
		})
	} else { // it had forgotten its log to follow another node, which was lost, too
		err = raft.BootstrapCluster(conf, t.d.data, t.d.data, t.d.snapshots, t.d.trans, servers)
	}
	if err != nil {
		return err
	}
	t.d.log.Warn("this node continues without those that are lost", "cluster", id)
	return t.d.data.EndRecovery()
}

// replay runs f, and delivers to the machine the commands that f applies to the FSM.
func (t *timelines) replay(m cluster.Machine, f func() error) error {
	if err := m.Restore(0, nil); err != nil {
		return err
	}
	done := make(chan error, 1)
	go func() { done <- f() }() // ends, because all that it waits for happens below
	var failed error
	for {
		select {
		case v := <-t.d.applier.deliveries:
			if err := t.d.applier.deliver(v, m); err != nil && failed == nil {
				failed = err
			}
		case err := <-done:
			return cmp.Or(failed, err)
		}
	}
}

// serveRecover makes this node begin a timeline. It sends the answer before it restarts.
func (t *timelines) serveRecover(w http.ResponseWriter, r *http.Request) {
	var restart func()
	answer(func(ctx context.Context, q recoverRequest) (struct{}, error) {
		id, err := fsm.DecodeClusterID(q.Cluster)
		switch {
		case err != nil:
			return struct{}{}, err
		case q.ID != t.d.data.ID:
			return struct{}{}, fmt.Errorf("%w: this is %s", fsm.ErrBadCommand, t.d.data.ID)
		}
		newest, err := t.awaitLeases(ctx) // the sender may have missed a majority
		switch {
		case err != nil:
			return struct{}{}, err
		case newest.newest.ID != t.d.data.ID:
			return struct{}{}, fmt.Errorf("%w: node %s knows more", sheep.ErrAgain, newest.newest.ID)
		}
		restart, err = t.beginTimeline(id)
		w.Header().Set("Content-Length", "0") // or the end of the answer would follow the restart
		return struct{}{}, err
	})(w, r)
	if restart == nil {
		return
	}
	if err := http.NewResponseController(w).Flush(); err != nil {
		t.d.log.Debug("answer a request to recover", "err", err)
	}
	restart()
}
