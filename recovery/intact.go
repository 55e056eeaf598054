package recovery

import (
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/replica"
	"sheepdog/sheep/replica/copies"
)

// sheep/cluster/internal/state/orderly.go says when the intent log may be ignored. This file
// applies that.

// Intact implements replica.Verifier.
func (r *Recoverer) Intact(id sheep.ObjectID) (intact bool) {
	if r.policy(id).Erasure() {
		return false
	}
	r.With(func(t *copies.Table) {
		record := t.Record(id)
		intact = r.intactIn != 0 && r.view.OrderlySince(r.intactIn) && t.AsOf(id) == r.intactIn && !record.Revoked && !record.Answered && !record.Patched
	})
	return intact
}

// unchangedCopy reports whether the write epochs prove that this node's copy is equal to its, which
// is that of another node.
func (r *Recoverer) unchangedCopy(mine, its replica.State) bool {
	return its.UpToDate && its.Exists && mine.Exists && !mine.Bad && mine.Written == its.Written && r.epochsDecide(mine, its)
}

// epochsDecide reports whether the two copies can differ only by writes that their epochs show.
func (r *Recoverer) epochsDecide(mine, its replica.State) bool {
	record := r.Record(mine.ID)
	record.MayDiffer, record.OwnIntent = false, false // mine.InIntentLog says so, too
	return record == copies.Record{} && (!mine.InIntentLog && !its.InIntentLog && mine.Version == its.Version || r.Intact(mine.ID))
}

// mayDiffer reduces the objects of intent logs to those whose copies may differ after the
// departures since epoch e. Strips always need their primary, which settles staged writes.
func (r *Recoverer) mayDiffer(view *cluster.View, e sheep.Epoch, ids []sheep.ObjectID) []sheep.ObjectID {
	if !view.OrderlySince(e) {
		return ids
	}
	return slices.DeleteFunc(ids, func(id sheep.ObjectID) bool { return !r.policy(id).Erasure() })
}
