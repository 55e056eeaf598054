package recovery

import (
	"context"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/rpc/proto"
)

// watchDisks marks the copies of each failed disk bad, until ctx ends. The next pass then
// fetches them, within the same epoch.
func (r *runner) watchDisks(ctx context.Context) {
	for {
		ids, err := r.store.NextUnreadable(ctx)
		if err != nil {
			return
		}
		r.MarkLost(ids)
	}
}

// purgeBad removes the bad surplus copies without waiting until the cluster is healed. They
// fail every flush, so this node could never declare itself complete.
func (r *runner) purgeBad(ctx context.Context, view *cluster.View) error {
	ids := slices.DeleteFunc(r.store.BadObjects(), func(id sheep.ObjectID) bool { return !r.surplus(view, id) })
	for part := range slices.Chunk(ids, proto.MaxPeerStat) {
		if err := r.purgeSome(ctx, view, part); err != nil {
			return err
		}
	}
	return nil
}
