package gossip

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"sheepdog/sheep"
)

// errCalled keeps a node from founding a cluster while a living one expects it.
var errCalled = fmt.Errorf("%w: this machine belongs to another cluster, which lives", sheep.ErrCluster)

// A seed is a node that the command line names, and what it has answered.
type seed struct {
	addr   string
	status nodeStatus
	err    error
}

// search returns nil once this node has a cluster: from its store directory, from a seed,
// from a neighbour with its key, or by founding one.
func (d *Driver) search(ctx context.Context) error {
	if d.clusterID().known() {
		return nil
	}
	if d.cfg.NewCluster {
		if err := d.checkKey(nil); err != nil {
			return err
		}
		return d.found()
	}
	if len(d.cfg.Seeds) == 0 && !d.cfg.Keys.Open() {
		return d.discover(ctx)
	}
	seeds := d.askEach(ctx, d.cfg.Seeds)
	member, err := clusterOf(seeds)
	if err != nil {
		return err
	}
	if id := member.status.cluster; id.known() {
		d.log.Info("this node joins the cluster of a seed", "node", member.addr, "cluster", id)
		d.setClusterID(id)
		return nil
	}
	if err := d.checkKey(seeds); err != nil {
		return err
	}
	if err := d.mayFound(seeds); err != nil {
		return err
	}
	if left := d.cfg.FoundAfter - time.Since(d.began); left > 0 {
		return fmt.Errorf("%w: it listens for another %v whether a cluster calls it", errNotLeader, left.Round(time.Millisecond))
	}
	if _, err := d.calledBy(ctx); err != nil {
		return err
	}
	return d.found()
}

// clusterOf returns the first seed that has a cluster, or the zero seed. It fails if the
// seeds have different clusters. The caller retries, because a seed that lost its store
// may have founded one by mistake and will abandon it.
func clusterOf(seeds []seed) (found seed, err error) {
	for _, s := range seeds {
		switch {
		case s.err != nil || !s.status.cluster.known():
		case !found.status.cluster.known():
			found = s
		case s.status.cluster.uuid != found.status.cluster.uuid:
			return seed{}, fmt.Errorf("%w: the seeds %s and %s belong to different clusters, %v and %v",
				sheep.ErrInvalid, found.addr, s.addr, found.status.cluster, s.status.cluster)
		}
	}
	return found, nil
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
				s.status = nodeStatus{ID: d.data.id, Life: d.inc.String()}
			} else {
				s.status, s.err = d.askStatus(ctx, addr)
			}
			seeds[i] = s
		})
	}
	wg.Wait()
	return seeds
}

// mayFound returns nil if this node may found a cluster, given that no seed has one. A
// node without seeds may. Otherwise only the seed with the lowest ID may, after all seeds
// have agreed. So the order of the starts cannot produce two clusters.
func (d *Driver) mayFound(seeds []seed) error {
	if len(seeds) == 0 {
		return nil
	}
	chosen, named := seeds[0].status.ID, false
	for _, s := range seeds {
		if s.err != nil {
			d.setFounder("")
			return fmt.Errorf("%w: the seed %s does not answer: %w", errNotLeader, s.addr, s.err)
		}
		self := s.status.Life == d.inc.String()
		if !self && s.status.ID == d.data.id {
			return fmt.Errorf("%w: the seed %s has a copy of this node's directory %s; remove that from one of the two",
				sheep.ErrInvalid, s.addr, d.cfg.Dir)
		}
		chosen, named = min(chosen, s.status.ID), named || self
	}
	d.setFounder(chosen)
	if !named || chosen != d.data.id {
		return fmt.Errorf("%w: no seed knows of a cluster yet", errNotLeader)
	}
	for _, s := range seeds {
		if s.status.ID != d.data.id && s.status.Founder != d.data.id {
			return fmt.Errorf("%w: the seed %s has not agreed yet that this node begins the cluster; all seeds should have the same list of seeds",
				errNotLeader, s.addr)
		}
	}
	return nil
}

// setFounder records this node's choice of founder, which the other seeds read in its
// status.
func (d *Driver) setFounder(id string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.founder = id
}

// found creates a cluster with this node as its only voter. It saves the cluster's ID
// first, so the next start can finish the work after a crash.
func (d *Driver) found() error {
	var id clusterID
	rand.Read(id.uuid[:])
	if err := d.data.put(selfBucket, foundedKey, id.append(nil)); err != nil {
		return fmt.Errorf("begin a new cluster: %w", err)
	}
	d.setClusterID(id)
	if err := d.raft.BootstrapCluster(d.alone()).Error(); err != nil {
		return fmt.Errorf("begin a new cluster: %w", err)
	}
	d.log.Info("this node begins a new cluster", "node", d.mux.advertise, "cluster", id)
	d.electSelf()
	return nil
}

// maxCallers bounds how many nodes of other clusters are remembered.
const maxCallers = 16

// A caller is a node of another cluster that gossips with this one.
type caller struct {
	addr    string
	cluster clusterID
}

// called notes that another cluster takes this machine for one of its nodes.
func (d *Driver) called(c caller) {
	d.mu.Lock()
	known := slices.Contains(d.callers, c)
	if !known && len(d.callers) < maxCallers {
		d.callers = append(d.callers, c)
	}
	d.mu.Unlock()
	if !known {
		d.wake.fire()
	}
}

// calledBy returns errCalled and the caller if a living cluster takes this machine for one
// of its nodes. The machine has then lost its store. A call counts only if the caller
// answers at its own address.
func (d *Driver) calledBy(ctx context.Context) (caller, error) {
	d.mu.Lock()
	callers := slices.Clone(d.callers)
	d.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	for _, c := range callers {
		if s, err := d.askStatus(ctx, c.addr); err != nil || s.cluster.uuid != c.cluster.uuid {
			continue
		}
		return c, fmt.Errorf("%w: cluster %v calls it from %s. If the store was lost, start with -c gossip:%s to join that cluster again; "+
			"--new-cluster begins another one beside it", errCalled, c.cluster, c.addr, strings.TrimSuffix(c.addr, fmt.Sprint(":", DefaultPort)))
	}
	return caller{}, nil
}

// isFinal reports whether err ends the search for a cluster. A tentative cluster and that of
// a seed with the same key become one; see moveUp.
func (d *Driver) isFinal(err error) bool {
	if errors.Is(err, errOtherCluster) {
		return d.cfg.Keys.Open() || !d.isTentative()
	}
	return sheep.IsAny(err, errCalled, errKey, errSeveral)
}
