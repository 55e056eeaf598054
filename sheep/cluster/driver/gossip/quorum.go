package gossip

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
)

var _ cluster.QuorumRecoverer = (*Driver)(nil)

// statusTimeout bounds the wait for the status of one node.
const statusTimeout = time.Second

// A nodeStatus is a node's own report of its log and lease. It needs no leader.
type nodeStatus struct {
	ID      string   `json:"id"`
	Cluster []byte   `json:"cluster"`
	Term    uint64   `json:"term"`  // of the last entry of its log
	Index   uint64   `json:"index"` // of that entry
	Voters  []string `json:"voters"`
	Leased  bool     `json:"leased"`            // it has a lease: there was a leader just now
	Life    string   `json:"life"`              // the member's incarnation: a node knows itself by it, wherever it is asked
	Founder string   `json:"founder,omitempty"` // who is to begin the cluster, while there is none

	Tentative bool   `json:"tentative,omitempty"` // it would give its cluster up for a better one
	Statement []byte `json:"statement,omitempty"` // the answer to statusRequest.Statement

	addr    string    // where it was asked
	cluster clusterID // decoded
}

// status returns this node's own.
func (d *Driver) status() nodeStatus {
	id := d.clusterID()
	s := nodeStatus{ID: d.data.id, Life: d.inc.String(), Cluster: id.append(nil), Leased: d.Lease() == nil, cluster: id}
	d.mu.Lock()
	s.Founder = d.founder
	d.mu.Unlock()
	s.Tentative = d.isTentative()
	s.Index = d.raft.LastIndex()
	s.Term = d.lastTerm(s.Index)
	for _, voter := range d.voters() {
		s.Voters = append(s.Voters, string(voter.ID))
	}
	return s
}

// lastTerm returns the term of the last entry, also if only a snapshot has it.
func (d *Driver) lastTerm(index uint64) uint64 {
	var last raft.Log
	if err := d.data.GetLog(index, &last); err == nil {
		return last.Term
	}
	list, err := d.snapshots.List()
	if err != nil || len(list) == 0 {
		return 0
	}
	return list[0].Term // the newest
}

// probeAll returns the status of this node and of all others of its cluster that answer.
func (d *Driver) probeAll(ctx context.Context) []nodeStatus {
	return d.ask(ctx, d.status(), d.knownAddresses(ctx))
}

// ask returns own, and the status of each node at addrs that answers and belongs to the
// same cluster. The result is sorted by ID.
func (d *Driver) ask(ctx context.Context, own nodeStatus, addrs []string) []nodeStatus {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	var mu sync.Mutex
	found := map[string]nodeStatus{own.ID: own} // guarded by mu; by ID
	var wg sync.WaitGroup
	for _, addr := range addrs {
		wg.Go(func() {
			s, err := d.askStatus(ctx, addr)
			related := s.cluster == own.cluster || s.cluster.follows(own.cluster) || own.cluster.supersedes(s.cluster)
			if err != nil || !related || s.ID == own.ID {
				return
			}
			mu.Lock()
			defer mu.Unlock()
			found[s.ID] = s
		})
	}
	wg.Wait()
	all := make([]nodeStatus, 0, len(found))
	for _, s := range found {
		all = append(all, s)
	}
	slices.SortFunc(all, func(a, b nodeStatus) int { return cmp.Compare(a.ID, b.ID) })
	return all
}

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
		newer := s.cluster.supersedes(q.newest.cluster)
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
	if !d.clusterID().known() {
		return nil, fmt.Errorf("%w: this node has never been in a cluster", errNotMember)
	}
	q, err := d.awaitLeases(ctx)
	if err == nil {
		err = d.refuseFork(ctx)
	}
	if err != nil {
		return nil, fmt.Errorf("recover without a majority: %w", err)
	}
	id, err := q.newest.cluster.next()
	if err != nil {
		return nil, fmt.Errorf("recover without a majority: %w", err)
	}
	d.log.Warn("recovery without a majority is forced", "cluster", id, "node", cmp.Or(q.newest.addr, d.mux.advertise.String()), "term", q.newest.Term, "index", q.newest.Index)
	if q.newest.ID == d.data.id {
		return d.beginTimeline(id)
	}
	ctx, cancel := context.WithTimeout(ctx, d.attempt())
	defer cancel()
	if err := d.post(ctx, q.newest.addr, pathRecover, recoverRequest{ID: q.newest.ID, Cluster: id.append(nil)}, nil); err != nil {
		return nil, fmt.Errorf("recover without a majority: %w: %w", sheep.ErrCluster, err)
	}
	return func() { d.heardOf(id) }, nil
}

// awaitLeases returns when no node that can be reached has a lease any more: until
// then it may serve. It returns cluster.ErrQuorum if a majority can be reached.
func (d *Driver) awaitLeases(ctx context.Context) (quorum, error) {
	over := time.After(2 * d.cfg.Lease)
	for {
		q := quorumOf(d.probeAll(ctx))
		switch {
		case q.reached:
			return q, cluster.ErrQuorum
		case !q.leased:
			return q, nil
		}
		select {
		case <-time.After(d.cfg.Heartbeat):
		case <-over:
			return q, fmt.Errorf("%w: a leader is still heard of", cluster.ErrQuorum)
		case <-ctx.Done():
			return q, context.Cause(ctx)
		}
	}
}

// beginTimeline asks the next incarnation of this node to begin the timeline id. restart
// ends the current one.
func (d *Driver) beginTimeline(id clusterID) (restart func(), err error) {
	switch {
	case !id.follows(d.clusterID()):
		return nil, fmt.Errorf("%w: recovery was forced by somebody else", sheep.ErrAgain)
	case d.Lease() == nil:
		return nil, cluster.ErrQuorum
	case !d.recovering.CompareAndSwap(false, true):
		return nil, fmt.Errorf("%w: recovery is being forced already", sheep.ErrAgain)
	}
	if err := d.data.askRecovery(id); err != nil {
		d.recovering.Store(false)
		return nil, err
	}
	return func() { d.fail(rejoining("recovery was forced: this node begins a new log")) }, nil
}

// rejoining returns an error that makes the daemon start a new incarnation.
func rejoining(reason string) error {
	return fmt.Errorf("%w: %w: %s", sheep.ErrCluster, cluster.ErrRejoin, reason)
}

// isOvertaken reports whether a majority has come back since this node was asked to begin
// a timeline.
func (d *Driver) isOvertaken(ctx context.Context) bool {
	own := nodeStatus{ID: d.data.id, cluster: d.clusterID()} // its log is not open yet
	return quorumOf(d.ask(ctx, own, d.rememberedAddresses(ctx))).reached
}

// recover begins the timeline id from this node's log. This node becomes the only voter,
// and uncommitted entries count as committed. After a crash the request is still there,
// and the next start repeats it.
func (d *Driver) recover(id clusterID, conf *raft.Config, m cluster.Machine) error {
	d.setClusterID(id)
	old, err := raft.HasExistingState(d.data, d.data, d.snapshots)
	if err != nil {
		return err
	}
	servers := d.alone()
	if old {
		err = d.replay(m, func() error {
			return raft.RecoverCluster(conf, fsm{d}, d.data, d.data, d.snapshots, d.trans, servers)
		})
	} else { // it had forgotten its log to follow another node, which was lost, too
		err = raft.BootstrapCluster(conf, d.data, d.data, d.snapshots, d.trans, servers)
	}
	if err != nil {
		return err
	}
	d.log.Warn("this node goes on without those that are lost", "cluster", id)
	return d.data.endRecovery()
}

// replay runs f, and delivers to the machine the commands that f applies to the FSM.
func (d *Driver) replay(m cluster.Machine, f func() error) error {
	if err := m.Restore(0, nil); err != nil {
		return err
	}
	done := make(chan error, 1)
	go func() { done <- f() }() // ends, because all that it waits for happens below
	var failed error
	for {
		select {
		case v := <-d.deliveries:
			if err := d.deliver(v, m); err != nil && failed == nil {
				failed = err
			}
		case err := <-done:
			return cmp.Or(failed, err)
		}
	}
}
