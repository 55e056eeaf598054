package gossip

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster/driver/gossip/internal/disk"
	"sheepdog/sheep/cluster/driver/gossip/internal/fsm"
	"sheepdog/sheep/rpc/auth"
)

// errCalled keeps a node from founding a cluster while a living one expects it.
var errCalled = fmt.Errorf("%w: this machine belongs to another cluster, which lives", sheep.ErrCluster)

// founding is the part of a Driver that finds its cluster, or founds one.
type founding struct {
	d         *Driver
	began     time.Time       // since when this node listens; set by Driver.run
	settled   atomic.Bool     // this node keeps its cluster
	strangers auth.RefusalLog // of the nodes that this one does not join

	mu         sync.Mutex
	founder    string        // guarded by mu; ID of the seed that is to begin the cluster; empty if unknown
	callers    []disk.Caller // guarded by mu; nodes of other clusters that gossip with this one
	neighbours []string      // guarded by mu; addresses from beacons with this node's key, the newest last
}

// search returns nil once this node has a cluster: from its store directory, from a seed,
// from a neighbour with its key, or by founding one.
func (f *founding) search(ctx context.Context) error {
	if f.d.clusterID().Known() {
		return nil
	}
	if f.d.cfg.NewCluster {
		if err := f.checkKey(nil); err != nil {
			return err
		}
		return f.found()
	}
	if len(f.d.cfg.Seeds) == 0 && !f.d.cfg.Keys.Open() {
		return f.discover(ctx)
	}
	seeds := f.d.askEach(ctx, f.d.cfg.Seeds)
	member, err := clusterOf(seeds)
	if err != nil {
		return err
	}
	if id := member.status.cluster; id.Known() {
		f.d.log.Info("this node joins the cluster of a seed", "node", member.addr, "cluster", id)
		f.d.setClusterID(id)
		return nil
	}
	if err := f.checkKey(seeds); err != nil {
		return err
	}
	if err := f.mayFound(seeds); err != nil {
		return err
	}
	if left := f.d.cfg.FoundAfter - time.Since(f.began); left > 0 {
		return fmt.Errorf("%w: it listens for another %v whether a cluster calls it", errNotLeader, left.Round(time.Millisecond))
	}
	if _, err := f.calledBy(ctx); err != nil {
		return err
	}
	return f.found()
}

// clusterOf returns the first seed that has a cluster, or the zero seed. It fails if the
// seeds have different clusters. The caller retries, because a seed that lost its store
// may have founded one by mistake and will abandon it.
func clusterOf(seeds []seed) (found seed, err error) {
	for _, s := range seeds {
		switch {
		case s.err != nil || !s.status.cluster.Known():
		case !found.status.cluster.Known():
			found = s
		case s.status.cluster.UUID != found.status.cluster.UUID:
			return seed{}, fmt.Errorf("%w: the seeds %s and %s belong to different clusters, %v and %v",
				sheep.ErrInvalid, found.addr, s.addr, found.status.cluster, s.status.cluster)
		}
	}
	return found, nil
}

// mayFound returns nil if this node may found a cluster, given that no seed has one. A
// node without seeds may. Otherwise only the seed with the lowest ID may, after all seeds
// have agreed. So the order of the starts cannot produce two clusters.
func (f *founding) mayFound(seeds []seed) error {
	if len(seeds) == 0 {
		return nil
	}
	chosen, named := seeds[0].status.ID, false
	for _, s := range seeds {
		if s.err != nil {
			f.setFounder("")
			return fmt.Errorf("%w: the seed %s does not answer: %w", errNotLeader, s.addr, s.err)
		}
		self := s.status.Life == f.d.inc.String()
		if !self && s.status.ID == f.d.data.ID {
			return fmt.Errorf("%w: the seed %s has a copy of this node's directory %s; remove that from one of the two",
				sheep.ErrInvalid, s.addr, f.d.cfg.Dir)
		}
		chosen, named = min(chosen, s.status.ID), named || self
	}
	f.setFounder(chosen)
	if !named || chosen != f.d.data.ID {
		return fmt.Errorf("%w: no seed knows of a cluster yet", errNotLeader)
	}
	for _, s := range seeds {
		if s.status.ID != f.d.data.ID && s.status.Founder != f.d.data.ID {
			return fmt.Errorf("%w: the seed %s has not agreed yet that this node begins the cluster; all seeds should have the same list of seeds",
				errNotLeader, s.addr)
		}
	}
	return nil
}

// setFounder records this node's choice of founder, which the other seeds read in its
// status.
func (f *founding) setFounder(id string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.founder = id
}

// chosenFounder is the inverse of setFounder.
func (f *founding) chosenFounder() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.founder
}

// found creates a cluster with this node as its only voter. It saves the cluster's ID
// first, so the next start can finish the work after a crash.
func (f *founding) found() error {
	var uuid [16]byte
	rand.Read(uuid[:])
	id := fsm.FirstTimeline(uuid)
	if err := f.d.data.SetFounded(id); err != nil {
		return fmt.Errorf("begin a new cluster: %w", err)
	}
	f.d.setClusterID(id)
	if err := f.d.raft.BootstrapCluster(f.d.alone()).Error(); err != nil {
		return fmt.Errorf("begin a new cluster: %w", err)
	}
	f.d.log.Info("this node begins a new cluster", "node", f.d.mux.Advertise, "cluster", id)
	f.d.electSelf()
	return nil
}

// maxCallers bounds how many nodes of other clusters are remembered.
const maxCallers = 16

// called notes that another cluster takes this machine for one of its nodes.
func (f *founding) called(c disk.Caller) {
	f.mu.Lock()
	known := slices.Contains(f.callers, c)
	if !known && len(f.callers) < maxCallers {
		f.callers = append(f.callers, c)
	}
	f.mu.Unlock()
	if !known {
		f.d.wake.Fire()
	}
}

// calledBy returns errCalled and the caller if a living cluster takes this machine for one
// of its nodes. The machine has then lost its store. A call counts only if the caller
// answers at its own address.
func (f *founding) calledBy(ctx context.Context) (disk.Caller, error) {
	f.mu.Lock()
	callers := slices.Clone(f.callers)
	f.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	for _, c := range callers {
		if s, err := f.d.askStatus(ctx, c.Addr); err != nil || s.cluster.UUID != c.Cluster.UUID {
			continue
		}
		return c, fmt.Errorf("%w: cluster %v calls it from %s. If the store was lost, start with -c gossip:%s to join that cluster again; "+
			"--new-cluster begins another one beside it", errCalled, c.Cluster, c.Addr, strings.TrimSuffix(c.Addr, fmt.Sprint(":", DefaultPort)))
	}
	return disk.Caller{}, nil
}

// isFinal reports whether err ends the search for a cluster. A tentative cluster and that of
// a seed with the same key become one; see moveUp.
func (f *founding) isFinal(err error) bool {
	if errors.Is(err, errOtherCluster) {
		return f.d.cfg.Keys.Open() || !f.isTentative()
	}
	return sheep.IsAny(err, errCalled, errKey, errSeveral)
}

// errKey ends the search of a new node that cannot get into a cluster with the key that it
// has. A node that knows its cluster goes on asking: a refusal is not authenticated, and
// the operator can mend the key file while the node runs.
var errKey = errors.New("this node needs the right cluster key")

// checkKey returns errKey if this node, whose seeds name no cluster, waits in vain.
func (f *founding) checkKey(seeds []seed) error {
	founder := len(seeds) == 0
	for _, s := range seeds {
		if errors.Is(s.err, sheep.ErrDenied) {
			return fmt.Errorf("%w: seed %s: %w", errKey, s.addr, f.d.cfg.Keys.Refused())
		}
		founder = founder || s.status.Life == f.d.inc.String()
	}
	if founder && f.d.cfg.NoOpenFounding && f.d.cfg.Keys.Open() {
		return fmt.Errorf("%w: run 'dog key new' on one machine and copy %s to the others, or use --insecure", errKey, f.d.cfg.Keys.File())
	}
	return nil
}
