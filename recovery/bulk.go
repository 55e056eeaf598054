package recovery

import (
	"context"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/replica"
	"sheepdog/sheep/replica/copies"
	"sheepdog/sheep/rpc/proto"
)

// A node that returns finds most of its copies unchanged. This file verifies them without their
// contents, thousands with one request. The first step opens no file on any node: it needs only
// upper bounds of the write epochs, which the stores have in memory. The second step compares the
// exact write epochs of the rest. The pass deals with what remains, and with nodes that do not answer.

// verifyInBulk verifies the unchanged copies among ids, and returns the other ids.
func (r *runner) verifyInBulk(ctx context.Context, view *cluster.View, ids []sheep.ObjectID) []sheep.ObjectID {
	whole := slices.DeleteFunc(slices.Clone(ids), func(id sheep.ObjectID) bool { return r.policy(id).Erasure() || !r.Summary(id).Exists })
	if len(whole) == 0 {
		return ids
	}
	r.verifyUnwritten(ctx, view, whole)
	asked, _ := r.byOtherHolder(view, r.unverified(view, whole), 0)
	_ = r.statMany(ctx, view, r.peers.Stat, asked, func(_ sheep.Node, s proto.CopyState) {
		if its := stateOf(s); its.UpToDate {
			r.verifyIf(s.ID, view, func() bool { return r.unchangedCopy(r.State(s.ID), its) })
		}
	})
	return r.unverified(view, ids)
}

// verifyUnwritten verifies the copies that nobody has written since they were up to date. One
// up-to-date holder proves that. After a restart of all nodes it takes all holders.
func (r *runner) verifyUnwritten(ctx context.Context, view *cluster.View, ids []sheep.ObjectID) {
	steady := r.steadySince(ctx, view)
	for k := 0; len(ids) > 0; k++ {
		asked, unanimous := r.byOtherHolder(view, ids, k)
		for _, id := range unanimous {
			r.verifyIf(id, view, func() bool {
				mine := r.Summary(id)
				return mine.UpToDateIn >= steady && r.unwritten(view, mine, mine)
			})
		}
		ids = nil
		_ = r.statMany(ctx, view, r.peers.Summaries, asked, func(_ sheep.Node, s proto.CopyState) {
			r.verifyIf(s.ID, view, func() bool {
				mine, its := r.Summary(s.ID), stateOf(s)
				unwritten := r.unwritten(view, mine, its)
				if unwritten && !its.UpToDate && its.UpToDateIn == mine.UpToDateIn && !its.InIntentLog {
					ids = append(ids, s.ID)
				}
				return unwritten && its.UpToDate
			})
		})
	}
}

// unwritten reports whether neither of two copies has had a write since the first, which is this
// node's, was up to date. The states are summaries.
func (r *runner) unwritten(view *cluster.View, mine, its replica.State) bool {
	asOf := mine.UpToDateIn
	return mine.Exists && its.Exists && asOf >= max(view.ForcedEpoch, 1) && max(mine.Written, its.Written) <= asOf && r.epochsDecide(mine, its)
}

// steadySince returns the first epoch since which the storage nodes have been those of view. It
// looks back no further than to the last healed epoch.
func (r *runner) steadySince(ctx context.Context, view *cluster.View) sheep.Epoch {
	storing := func(nodes []sheep.Node) []sheep.Node {
		return slices.DeleteFunc(slices.Clone(nodes), func(n sheep.Node) bool { return n.VNodes == 0 })
	}
	alike := func(a, b sheep.Node) bool {
		return a.Is(b) && a.Addr == b.Addr && a.Zone == b.Zone && a.VNodes == b.VNodes
	}
	e := view.Epoch
	for e > max(view.HealedEpoch, 1) && slices.EqualFunc(storing(r.nodesOf(ctx, view, e-1)), storing(view.Nodes), alike) {
		e--
	}
	return e
}

// byOtherHolder groups ids by their k-th holder other than this node. rest has no such holder.
func (r *runner) byOtherHolder(view *cluster.View, ids []sheep.ObjectID, k int) (groups map[sheep.Node][]sheep.ObjectID, rest []sheep.ObjectID) {
	groups = make(map[sheep.Node][]sheep.ObjectID)
	var buf [sheep.MaxCopies]int
	for _, id := range ids {
		others := slices.DeleteFunc(view.Ring.AppendPlace(buf[:0], id, r.policy(id)), func(i int) bool { return i == view.Self })
		if k < len(others) {
			n := view.Nodes[others[k]]
			groups[n] = append(groups[n], id)
		} else {
			rest = append(rest, id)
		}
	}
	return groups, rest
}

// verifyIf marks the copy of id verified if unchanged, which runs under the object's lock, says so.
func (r *runner) verifyIf(id sheep.ObjectID, view *cluster.View, unchanged func() bool) {
	defer r.LockObject(id)()
	if unchanged() {
		r.MarkVerified(id, view.Epoch)
	}
}

// Summary implements replica.Verifier. Like State, it reads the table before the store.
func (r *Recoverer) Summary(id sheep.ObjectID) replica.State {
	s := replica.State{ID: id, InIntentLog: r.store.InIntentLog(id)}
	var record copies.Record
	r.With(func(t *copies.Table) { record = r.describe(t, &s) })
	s.Written, s.Exists = r.store.EpochBound(id)
	s.Exists = s.Exists && !record.Bad
	s.UpToDate = s.UpToDate && s.Exists
	s.Version = lastChange(r.store, s).Version
	return s
}
