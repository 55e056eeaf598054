package gossip

import (
	"context"
	"fmt"
	"sync"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/cluster/driver/gossip/internal/fsm"
)

func (d *Driver) clusterID() fsm.ClusterID {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.cluster
}

// SetClusterID records this node's cluster. It ignores older timelines, which appear when
// Raft replays the log.
func (d *Driver) setClusterID(id fsm.ClusterID) {
	d.mu.Lock()
	stays := !id.Known() || d.cluster == id || d.cluster.Supersedes(id)
	if !stays {
		d.cluster = id
	}
	d.mu.Unlock()
	if stays {
		return
	}
	if err := d.data.SetClusterID(id); err != nil {
		d.log.Error("note which cluster this node belongs to", "err", err)
	}
	d.discovery.update()
}

// refuseCopy returns an error if another running process has this node's ID, which happens
// with a copied store directory. It runs before this node announces itself. The others
// would take the copy for the original at a new address, and cut the original off.
func (d *Driver) refuseCopy(ctx context.Context) error {
	own := d.mux.Advertise.String()
	last, err := d.data.Address()
	if err != nil {
		return fmt.Errorf("open the cluster's log: %w", err)
	}
	for addr := range d.ownAddresses(ctx, last) {
		if addr != own && d.lives(ctx, addr) {
			return fmt.Errorf("%w: the store directory of %s is a copy of that of the node at %s, which runs: start one of them only, "+
				"and let a further node begin with an empty directory", sheep.ErrInvalid, own, addr)
		}
	}
	return d.data.SetAddress(own)
}

// lives reports whether a node with this one's ID answers at addr.
func (d *Driver) lives(ctx context.Context, addr string) bool {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	var s nodeStatus
	return d.post(ctx, addr, pathStatus, struct{}{}, &s) == nil && s.ID == d.data.ID
}

// ownAddresses returns this node's address at its last start, and the address that the
// leader has for it.
func (d *Driver) ownAddresses(ctx context.Context, last string) map[string]bool {
	all := make(map[string]bool) // guarded by mu
	if last != "" {
		all[last] = true
	}
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, addr := range d.rememberedAddresses(ctx) {
		wg.Go(func() {
			var peers []cluster.Peer
			if d.post(ctx, addr, pathPeers, struct{}{}, &peers) != nil {
				return // it does not lead
			}
			mu.Lock()
			defer mu.Unlock()
			for _, p := range peers {
				if p.ID == d.data.ID {
					all[p.Addr] = true
				}
			}
		})
	}
	wg.Wait()
	return all
}
