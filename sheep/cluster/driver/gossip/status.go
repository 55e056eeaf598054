package gossip

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"sheepdog/sheep/cluster/driver/gossip/internal/fsm"
)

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

	addr    string        // where it was asked
	cluster fsm.ClusterID // decoded
}

// status returns this node's own.
func (d *Driver) status() nodeStatus {
	id := d.clusterID()
	s := nodeStatus{ID: d.data.ID, Life: d.inc.String(), Cluster: id.Append(nil), Leased: d.Lease() == nil, cluster: id}
	s.Founder, s.Tentative = d.founding.chosenFounder(), d.founding.isTentative()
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

// A seed is a node that the command line names, and what it has answered.
type seed struct {
	addr   string
	status nodeStatus
	err    error
}

// askEach asks the nodes at addrs at once what they know.
func (d *Driver) askEach(ctx context.Context, addrs []string) []seed {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	seeds := make([]seed, len(addrs))
	var wg sync.WaitGroup
	for i, addr := range addrs {
		wg.Go(func() {
			s := seed{addr: addr}
			if d.isSelf(ctx, addr) {
				s.status = nodeStatus{ID: d.data.ID, Life: d.inc.String()}
			} else {
				s.status, s.err = d.askStatus(ctx, addr)
			}
			seeds[i] = s
		})
	}
	wg.Wait()
	return seeds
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
			related := s.cluster == own.cluster || s.cluster.Follows(own.cluster) || own.cluster.Supersedes(s.cluster)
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

// Raft trusts each server to remember its log and its vote. A store that was set back breaks
// that: with another such store it may even elect a leader, and log other entries under the same
// terms and indexes. So two nodes of one timeline compare their stores with each request for the
// status. Every stream of Raft begins with that request, and so does every join.

// A statusRequest asks a node for its nodeStatus.
type statusRequest struct {
	Cluster   []byte `json:"cluster,omitempty"`
	Statement []byte `json:"statement,omitempty"` // see cluster.Witness
}

// askStatus returns the status of the node at addr. It fails if the two nodes must not share
// their logs.
func (d *Driver) askStatus(ctx context.Context, addr string) (nodeStatus, error) {
	s := nodeStatus{addr: addr}
	ask := func(statement []byte) (answer []byte, err error) {
		if err = d.post(ctx, addr, pathStatus, statusRequest{d.clusterID().Append(nil), statement}, &s); err == nil {
			s.cluster, err = fsm.DecodeClusterID(s.Cluster)
		}
		return s.Statement, err
	}
	var err error
	if d.logFollowsStore() {
		err = d.self.Witness.Confront(ask)
	} else {
		_, err = ask(nil)
	}
	return s, err
}

func (d *Driver) serveStatus(_ context.Context, q statusRequest) (nodeStatus, error) {
	s := d.status()
	if s.cluster.Known() && bytes.Equal(q.Cluster, s.Cluster) && d.logFollowsStore() {
		s.Statement = d.self.Witness.Answer(q.Statement)
	}
	return s, nil
}

// logFollowsStore reports whether the lineage of the store says anything about this node's log.
// It does not if the node has set its log aside, until the cluster has admitted the store again.
func (d *Driver) logFollowsStore() bool {
	return d.self.Witness != nil && !d.data.PartedIn(d.self.Witness.LastRun())
}
