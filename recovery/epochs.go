package recovery

import (
	"context"
	"slices"
	"strings"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/placement"
)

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

// placedLocked reports whether the node with the store was to hold id in epoch e,
// whatever address it had.
func (r *Recoverer) placedLocked(id sheep.ObjectID, e sheep.Epoch, store sheep.StoreID) bool {
	ring, nodes := r.ringLocked(e)
	if ring == nil {
		return false
	}
	for _, i := range ring.Place(id, r.policy(id).Width()) {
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
		return ring, r.members[e]
	}
	nodes, _, err := r.store.Epoch(e)
	if err != nil {
		return nil, nil
	}
	r.rings[e], r.members[e] = placement.NewRing(nodes), nodes
	return r.rings[e], nodes
}

// forgetBefore forgets the placements of older epochs, which decide nothing
// once this node is complete.
func (r *Recoverer) forgetBefore(e sheep.Epoch) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for epoch := range r.rings {
		if epoch < e {
			delete(r.rings, epoch)
			delete(r.members, epoch)
		}
	}
}

// nodesOf returns the members of epoch e, asking the others if this node was
// not there to record them; nil if nobody knows.
func (r *Recoverer) nodesOf(ctx context.Context, view *cluster.View, e sheep.Epoch) []sheep.Node {
	if nodes, _, err := r.store.Epoch(e); err == nil {
		return nodes
	}
	for _, n := range view.Nodes {
		if n.Addr == r.self {
			continue
		}
		nodes, when, err := r.peers.EpochNodes(ctx, peer(view, n), e)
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

// absent names the members of epoch e that are no members of view, or says that
// nobody knows who they are; "" if there are none.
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

// absentHolder names an absent node that was to hold id at some time since all copies were
// current last; "" if there is none.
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

// unchanged reports whether it is certain that no change of id was answered in
// epoch e: a node that was to hold it has been a member since then, and has a copy
// that was not written in e. Every change is answered by all holders, which take
// note of its epoch.
func (r *Recoverer) unchanged(ctx context.Context, id sheep.ObjectID, view *cluster.View, e sheep.Epoch, members []sheep.Node, copies []candidate) bool {
	if r.nodesOf(ctx, view, e) == nil { // which records them
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.view.Epoch != view.Epoch {
		return false
	}
	ring, nodes := r.ringLocked(e)
	if ring == nil {
		return false
	}
	holders := ring.Place(id, r.policy(id).Width())
	for i, c := range copies {
		lived := c.Exists && !c.Bad && c.Written < e && c.Member != 0 && c.Member <= e
		if lived && slices.ContainsFunc(holders, func(at int) bool { return nodes[at].Is(members[i]) }) {
			return true
		}
	}
	return false
}
