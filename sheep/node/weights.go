package node

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/node/traits"
	"sheepdog/sheep/rpc/peer"
	"sheepdog/sheep/rpc/report"
)

// One disk may fill up while others are nearly empty: placement is random, and other
// programs use the disks too. A node that has no space for a write lowers its weight. The
// gateway repeats the write in the next epoch, with all its copies. If the object is still this
// node's, the weight falls again at once, because the client waits. The node never changes
// a fixed weight (sheep -V), nor any weight while recovery is disabled.
//
// A node that has given all objects away counts for no zone, and a coded volume may wait for that
// zone. So this node takes its weight back as soon as it has room.

const (
	// refuseFor is how long writes fail for lack of space after a reduction has proved
	// useless.
	refuseFor = 10 * time.Second

	// spaceCheckEvery is how often a node checks whether its disk is near full.
	spaceCheckEvery = 10 * time.Minute

	// leastShare sets the smallest weight: 1/leastShare of the largest node's.
	leastShare = 64

	// noWeight is a space that rounds to no vnode.
	noWeight = 1

	weighTimeout = 5 * time.Second // for what the others say
)

// weights adapts the nodes' weights to the space on their disks.
type weights struct {
	n     *node
	peers *peer.Peers
	wake  chan struct{} // buffered; a write had no room

	mu          sync.Mutex
	refuseUntil time.Time // guarded by mu; until then a smaller weight is of no use
}

func newWeights(n *node) *weights {
	return &weights{n: n, peers: peer.NewPeers(n.pools.urgent), wake: make(chan struct{}, 1)}
}

// overflow handles a write that found the disk full. It reports whether a reduction may
// help, so that the write should be repeated. It never blocks.
func (w *weights) overflow() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if time.Now().Before(w.refuseUntil) {
		return false
	}
	select {
	case w.wake <- struct{}{}:
	default:
	}
	return true
}

// run adapts the weight of this node to its drives, until ctx ends.
func (w *weights) run(ctx context.Context) {
	check, comeback := time.NewTicker(spaceCheckEvery), time.NewTicker(refuseFor)
	defer check.Stop()
	defer comeback.Stop()
	for {
		var err error
		select {
		case <-w.wake:
			err = w.lighten(ctx, 2)
		case <-check.C:
			v := w.n.cluster.View()
			r, rerr := w.n.store.Capacity()
			if rerr == nil {
				w.n.traits.Growth.Observe(traits.Sample{At: time.Now(), Size: r.Size, Free: r.Free, Healed: healedEpoch(v)})
			}
			if rerr != nil || r.Free >= r.NearFull || !v.Complete() || len(v.Absences) > 0 {
				continue
			}
			err = w.lighten(ctx, 4)
		case <-comeback.C:
			w.comeBack(ctx)
		case <-ctx.Done():
			return
		}
		if err != nil {
			w.n.log.Warn("this node keeps its weight though its drive is full", "err", err)
			w.mu.Lock()
			w.refuseUntil = time.Now().Add(refuseFor)
			w.mu.Unlock()
		}
	}
}

// healedEpoch returns the epoch of v if no data moves in it any more, else 0.
func healedEpoch(v *cluster.View) sheep.Epoch {
	if v.Status != cluster.OK || v.HealedEpoch != v.Epoch {
		return 0
	}
	return v.Epoch
}

// lighten lowers this node's weight by 1/part. It returns an error if that cannot help.
func (w *weights) lighten(ctx context.Context, part uint64) error {
	v := w.n.cluster.View()
	self, ok := v.Member(w.n.cluster.Incarnation())
	switch {
	case !ok || v.Settings.Flags&cluster.FlagAutoVNode == 0:
		return fmt.Errorf("%w: the cluster has fixed weights", sheep.ErrNoSpace)
	case v.RecoveryDisabled:
		return fmt.Errorf("%w: recovery is disabled", sheep.ErrNoSpace)
	}
	largest, err := w.spaceElsewhere(ctx, v, self.Node.Class)
	if err != nil {
		return err
	}
	space := self.Node.Space - self.Node.Space/part
	switch {
	case self.Node.Space == noWeight:
		return fmt.Errorf("%w: it has no objects left to give", sheep.ErrNoSpace)
	case space < largest/leastShare:
		space = noWeight
	}
	w.n.log.Warn("the drive of this node is full: other nodes take objects from it", "weight", fmt.Sprintf("-%d %%", 100/part))
	if err := w.n.cluster.Recovery().Weigh(ctx, []cluster.Weight{{Addr: self.Node.Addr, Space: space}}); err != nil {
		return err
	}
	select {
	case <-w.wake: // that write is repeated, and may go to another node now
	default:
	}
	return nil
}

// comeBack gives this node the weight of its drives, if it has none and they have room. It
// demands twice the room that lighten does, so that the node does not come and go.
func (w *weights) comeBack(ctx context.Context) {
	v := w.n.cluster.View()
	self, ok := v.Member(w.n.cluster.Incarnation())
	if !ok || self.Node.Space != noWeight || v.RecoveryDisabled {
		return
	}
	largest := slices.MaxFunc(v.Members, func(a, b cluster.Member) int { return cmp.Compare(a.Node.Space, b.Node.Space) }).Node.Space
	room, err := w.n.store.Capacity()
	if err != nil || room.Free < 2*max(room.NearFull, largest/leastShare) {
		return
	}
	space, err := w.capacity(ctx, self)
	if err == nil {
		err = w.n.cluster.Recovery().Weigh(ctx, []cluster.Weight{{Addr: self.Node.Addr, Space: space}})
	}
	if err == nil { // after an error the next tick tries again
		w.n.log.Info("the drive of this node has room again, and the node takes objects")
	}
}

// spaceElsewhere returns the capacity of the largest other node that is not near full. It
// returns sheep.ErrNoSpace if such nodes span too few zones for all copies, in the cluster or in this
// node's class.
func (w *weights) spaceElsewhere(ctx context.Context, v *cluster.View, class sheep.Class) (largest uint64, err error) {
	ctx, cancel := context.WithTimeout(ctx, weighTimeout)
	defer cancel()
	copies, classCopies := w.n.defaultPolicy().Width(), 0
	for _, d := range w.n.cluster.VDITable().VDIs() {
		if !d.Deleted {
			copies = max(copies, d.Policy.Width())
		}
		if !d.Deleted && class != "" && d.Policy.Class == class {
			classCopies = max(classCopies, min(d.Policy.Width(), v.Ring.ZonesOf(class)))
		}
	}
	zones, classZones := make(map[sheep.ZoneID]bool), make(map[sheep.ZoneID]bool)
	for i, n := range v.Nodes {
		if i == v.Self || n.VNodes == 0 {
			continue
		}
		m, _ := v.MemberAt(n)
		r, err := w.peers.Room(ctx, peer.Peer{Node: n, Incarnation: m.Incarnation})
		if err == nil && r.Full() == "" {
			if zones[n.Zone] = true; n.Class == class {
				classZones[n.Zone] = true
			}
			largest = max(largest, m.Node.Space)
		}
	}
	if len(zones) < copies {
		return 0, fmt.Errorf("%w: nodes of %d other zones have room, and objects have up to %d copies", sheep.ErrNoSpace, len(zones), copies)
	}
	if len(classZones) < classCopies {
		return 0, fmt.Errorf("%w: other nodes of the class %v have room in %d zones, and need it in %d", sheep.ErrNoSpace, class, len(classZones), classCopies)
	}
	return largest, nil
}

// spaceOf returns the report of any member on its space.
func (w *weights) spaceOf(ctx context.Context, m cluster.Member) (report.Space, error) {
	if m.Incarnation == w.n.cluster.Incarnation() {
		return w.n.space(ctx, 0)
	}
	return w.peers.Room(ctx, peer.Peer{Node: m.Node, Incarnation: m.Incarnation})
}

// measure sets the weights of all nodes from their current capacities. It ignores
// differences below one per cent.
func (w *weights) measure(ctx context.Context) error {
	v := w.n.cluster.View()
	var all []cluster.Weight
	largest := uint64(0)
	for _, m := range v.Members {
		if m.Node.VNodes == 0 {
			continue
		}
		space, err := w.capacity(ctx, m)
		if err != nil {
			return fmt.Errorf("measure the drive of %v: %w", m.Node, err)
		}
		if old := m.Node.Space; max(space, old)-min(space, old) < old/100 {
			space = old
		}
		all = append(all, cluster.Weight{Addr: m.Node.Addr, Space: space})
		largest = max(largest, space)
	}
	for i := range all {
		all[i].Space = max(all[i].Space, largest/leastShare, 1)
	}
	return w.n.cluster.Recovery().Weigh(ctx, all)
}

// capacity returns the bytes that a member's active disks would have free without its store.
// A new node measures the same.
func (w *weights) capacity(ctx context.Context, m cluster.Member) (sum uint64, err error) {
	var disks report.Disks
	if m.Incarnation == w.n.cluster.Incarnation() {
		disks = w.n.store.Usage()
	} else {
		disks, err = w.peers.Disks(ctx, peer.Peer{Node: m.Node, Incarnation: m.Incarnation})
	}
	for _, d := range disks {
		if d.State == report.DiskActive {
			sum += d.Weight()
		}
	}
	return sum, err
}
