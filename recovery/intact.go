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
// contents, thousands with one request. sheep/cluster/internal/state/orderly.go says when the intent log may be
// ignored for that.

// Intact implements replica.Verifier.
func (r *Recoverer) Intact(id sheep.ObjectID) (intact bool) {
	if r.policy(id).Erasure() {
		return false
	}
	r.With(func(t *copies.Table) {
		record := t.Record(id)
		intact = r.intactIn != 0 && r.view.OrderlySince(r.intactIn) && t.AsOf(id) == r.intactIn && !record.Revoked && !record.Answered
	})
	return intact
}

// unchangedCopy reports whether the write epochs prove that this node's copy is equal to its, which
// is that of another node.
func (r *Recoverer) unchangedCopy(mine, its replica.State) bool {
	if !its.UpToDate || !its.Exists || !mine.Exists || mine.Bad || mine.Written != its.Written {
		return false
	}
	record := r.Record(mine.ID)
	record.MayDiffer, record.OwnIntent = false, false // mine.InIntentLog says so, too
	return record == copies.Record{} && (!mine.InIntentLog && !its.InIntentLog || r.Intact(mine.ID))
}

// verifyInBulk verifies the unchanged copies among ids, and returns the other ids. It asks one
// other holder of each object. The pass deals with those that do not answer.
func (r *Recoverer) verifyInBulk(ctx context.Context, view *cluster.View, ids []sheep.ObjectID) []sheep.ObjectID {
	asked := make(map[sheep.Node][]sheep.ObjectID)
	for _, id := range ids {
		if p := r.policy(id); !p.Erasure() && r.store.Has(id) {
			holders := view.Ring.Place(id, p.Width())
			if k := slices.IndexFunc(holders, func(i int) bool { return i != view.Self }); k >= 0 {
				asked[view.Nodes[holders[k]]] = append(asked[view.Nodes[holders[k]]], id)
			}
		}
	}
	if len(asked) == 0 {
		return ids
	}
	_ = r.statMany(ctx, view, asked, func(_ sheep.Node, s proto.CopyState) {
		if its := stateOf(s); its.UpToDate {
			defer r.LockObject(s.ID)()
			if r.unchangedCopy(r.State(s.ID), its) {
				r.MarkVerified(s.ID, view.Epoch)
			}
		}
	})
	return r.unverified(view, ids)
}

// mayDiffer reduces the objects of intent logs to those whose copies may differ after the
// departures since epoch e. Strips always need their primary, which settles staged writes.
func (r *Recoverer) mayDiffer(view *cluster.View, e sheep.Epoch, ids []sheep.ObjectID) []sheep.ObjectID {
	if !view.OrderlySince(e) {
		return ids
	}
	return slices.DeleteFunc(ids, func(id sheep.ObjectID) bool { return !r.policy(id).Erasure() })
}
