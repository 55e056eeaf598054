package recovery

import (
	"context"
	"math"
	"slices"
	"strings"

	"sheepdog/sheep"
	"sheepdog/sheep/base/placement"
	"sheepdog/sheep/cluster"
)

// The members of an epoch determine its placement, and stores keep the member lists of
// past epochs. So a node can compute who held an object in any of them. Recovery uses that
// to decide whether an absent node may have a newer copy.

// holder reports whether placement gave this node the object in epoch e.
func (r *Recoverer) holder(id sheep.ObjectID, e sheep.Epoch) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.holderLocked(id, e)
}

// holderLocked is holder for a caller that holds r.mu.
func (r *Recoverer) holderLocked(id sheep.ObjectID, e sheep.Epoch) bool {
	return r.placedLocked(id, e, r.id)
}

// placedLocked reports whether placement gave a store the object in epoch e. It compares
// store ids, because addresses may have changed. The caller holds r.mu.
func (r *Recoverer) placedLocked(id sheep.ObjectID, e sheep.Epoch, store sheep.StoreID) bool {
	ring, nodes := r.ringLocked(e)
	if ring == nil {
		return false
	}
	for _, i := range ring.Place(id, r.policy(id)) {
		if nodes[i].ID() == store {
			return true
		}
	}
	return false
}

// ringLocked returns the placement of epoch e, or nil if this node has no
// record of it.
func (r *Recoverer) ringLocked(e sheep.Epoch) (*placement.Ring, []sheep.Node) {
	if e == r.view.Epoch {
		return r.view.Ring, r.view.Nodes
	}
	if ring, ok := r.rings[e]; ok {
		return ring, ring.Nodes()
	}
	nodes, _, err := r.store.Epoch(e)
	if err != nil {
		return nil, nil
	}
	r.rings[e] = placement.NewRing(nodes)
	return r.rings[e], nodes
}

// forgetBefore drops the cached placements of the epochs before e. A complete node rarely
// needs them.
func (r *runner) forgetBefore(e sheep.Epoch) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for epoch := range r.rings {
		if epoch < e {
			delete(r.rings, epoch)
		}
	}
}

// nodesOf returns the members of epoch e, or nil if no member has a record of it. It
// fetches and stores a record that this node has missed.
func (r *Recoverer) nodesOf(ctx context.Context, view *cluster.View, e sheep.Epoch) []sheep.Node {
	if nodes, _, err := r.store.Epoch(e); err == nil {
		return nodes
	}
	for _, n := range view.Nodes {
		if n.Addr == r.self {
			continue
		}
		nodes, when, err := r.peers.EpochNodes(ctx, peerOf(view, n), e)
		if err != nil {
			continue
		}
		if err := r.store.LogEpoch(e, nodes, when); err != nil {
			r.log.Error("cannot record an epoch fetched from a peer", "epoch", e, "err", err)
		}
		return nodes
	}
	return nil
}

// noteDepartures sets candidate.left for the copies that tie for the newest epoch, and for the
// removals that may undo them.
func (r *Recoverer) noteDepartures(ctx context.Context, view *cluster.View, members []sheep.Node, copies []candidate) {
	var newest sheep.Epoch
	for _, c := range copies {
		if c.Exists && !c.Bad {
			newest = max(newest, c.UpToDateIn)
		}
	}
	for i := range copies {
		switch c := &copies[i]; {
		case !c.Exists && !c.versioned() || c.asOf() != newest:
		case c.rival() || !c.Exists && c.unbroken():
			c.left = math.MaxUint32
		default:
			c.left = newest + 1
			for c.left <= view.Epoch && members[i].In(r.nodesOf(ctx, view, c.left)) {
				c.left++
			}
		}
	}
}

// absent names the storage nodes of epoch e that are not in view, or returns "". An
// unknown epoch counts as having an absent node. A forced recovery has given up the nodes
// of all epochs before it.
func (r *Recoverer) absent(ctx context.Context, view *cluster.View, e sheep.Epoch) string {
	if e < view.ForcedEpoch || e == view.Epoch {
		return ""
	}
	nodes := r.nodesOf(ctx, view, e)
	if nodes == nil {
		return "a node that nobody here knows"
	}
	var names []string
	for _, n := range nodes {
		if n.VNodes > 0 && !n.In(view.Nodes) {
			names = append(names, n.AbsentFrom(view.Nodes))
		}
	}
	return strings.Join(names, " or ")
}

// absentHolder names an absent node that has held id since the cluster was last healed, or
// returns "".
func (r *Recoverer) absentHolder(ctx context.Context, id sheep.ObjectID, view *cluster.View) string {
	for e := max(view.HealedEpoch, view.ForcedEpoch, 1); e < view.Epoch; e++ {
		for _, n := range r.nodesOf(ctx, view, e) {
			if n.In(view.Nodes) {
				continue
			}
			r.mu.Lock()
			held := r.placedLocked(id, e, n.ID())
			r.mu.Unlock()
			if held {
				return n.AbsentFrom(view.Nodes)
			}
		}
	}
	return ""
}

// unchanged reports whether a witness proves that the copy best missed nothing in epoch e.
// A witness was a holder in e, has not restarted since, and has a copy with an older write
// epoch. Any answered change would have raised that write epoch. A holder that has yet to
// fetch the object is a witness too: a change would have made it fetch, or made it stale. So is a
// holder of a removed object, because it would have taken a new creation.
//
// But if copies may have differed, an absent holder, or former holder, may have served reads
// and flushes from another one in e. Only a rival would have heard of that. A holder whose copy
// is bad counts as absent.
func (r *Recoverer) unchanged(ctx context.Context, best candidate, view *cluster.View, e sheep.Epoch, members []sheep.Node, copies []candidate) bool {
	if r.nodesOf(ctx, view, e) == nil { // nodesOf stores the record that ringLocked reads
		return false
	}
	differed := r.mayHaveDiffered(ctx, best, view, e)
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.view.Epoch != view.Epoch {
		return false
	}
	ring, nodes := r.ringLocked(e)
	if ring == nil {
		return false
	}
	id := best.ID
	holders := ring.Place(id, r.policy(id))
	var present []candidate
	var stores []sheep.StoreID // of present
	for i, c := range copies {
		if !c.Bad && slices.ContainsFunc(holders, func(at int) bool { return nodes[at].Is(members[i]) }) {
			present, stores = append(present, c), append(stores, members[i].ID())
		}
	}
	if len(present) >= len(holders)-1 && jointWitness(present, e) {
		return true
	}
	lost := slices.ContainsFunc(copies, func(c candidate) bool { return c.Bad && c.Written >= e })
	disputed := differed && (lost || slices.ContainsFunc(sheep.Missing(nodes, view.Nodes), func(n sheep.Node) bool {
		return r.placedLocked(id, e, n.ID()) || r.placedLocked(id, best.UpToDateIn, n.ID())
	}))
	exists := slices.ContainsFunc(copies, func(c candidate) bool { return c.Exists })
	for i, c := range present {
		lived := c.Written < e && c.Member != 0 && c.Member <= e
		if !lived || disputed && !c.rival() {
			continue
		}
		if c.Exists || c.lacksRightly(best, exists, e) && r.heldSinceLocked(id, e, stores[i]) {
			return true
		}
	}
	return false
}

// lacksRightly reports whether a holder of epoch e has a reason to be without a copy: it has yet
// to fetch one, or the object was removed. exists says whether any member has a copy. A holder
// that claims a removal may then have lost its file, and with it a write of its intent log.
func (c candidate) lacksRightly(best candidate, exists bool, e sheep.Epoch) bool {
	if exists {
		return c.UpToDateIn < e && !(c.Removed && c.InIntentLog)
	}
	return best.Removed && (c.Removed || c.UpToDateIn < e)
}

// jointWitness reports whether the copies of all holders of epoch e but one prove together that
// nothing happened in e, although their nodes may have restarted. An answered change durably
// raises the write epoch of at least two holders. And one of the newest copies was there in e
// without a break, so it has taken part in every flush and choice.
func jointWitness(copies []candidate, e sheep.Epoch) bool {
	return slices.ContainsFunc(copies, func(c candidate) bool { return c.left > e && c.Member != 0 }) &&
		!slices.ContainsFunc(copies, func(c candidate) bool { return !c.Exists || c.Written >= e })
}

// mayHaveDiffered reports whether c may have differed from other copies in epoch e. That
// takes a restart of its node or the departure of any member. Its own intent log cannot rule it
// out, because the write may have reached only the others.
func (r *Recoverer) mayHaveDiffered(ctx context.Context, c candidate, view *cluster.View, e sheep.Epoch) bool {
	if !c.Exists {
		return false
	}
	if c.Member == 0 || c.Member > c.UpToDateIn {
		return true
	}
	for ; e > c.UpToDateIn; e-- {
		before, after := r.nodesOf(ctx, view, e-1), r.nodesOf(ctx, view, e)
		if before == nil || len(sheep.Missing(before, after)) > 0 {
			return true
		}
	}
	return false
}

// heldSinceLocked reports whether a store has been a holder of id in every epoch from e on.
// It then has purged neither its copy nor its record of a missed write.
func (r *Recoverer) heldSinceLocked(id sheep.ObjectID, e sheep.Epoch, store sheep.StoreID) bool {
	for ; e <= r.view.Epoch; e++ {
		if !r.placedLocked(id, e, store) {
			return false
		}
	}
	return true
}
