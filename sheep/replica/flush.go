package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"

	"sheepdog/sheep"
)

// Flush makes every deferred write to f.VDI durable that this node has answered.
//
// After a restart or a departure, a local copy may miss such writes. Flush verifies these
// copies first. Otherwise a stale copy could pass for the flushed one after the next
// failure.
//
// failures is store.Store.Failures. If it has grown, this node may have replaced deferred writes
// by the copy of another node, and that node may have lost them.
func (r *Replica) Flush(ctx context.Context, f sheep.Flush) (failures uint64, err error) {
	err = r.flush(ctx, f)
	return r.store.Failures(f.VDI), err
}

func (r *Replica) flush(ctx context.Context, f sheep.Flush) error {
	e, vdi := f.Epoch, f.VDI
	if err := r.inEpoch(ctx, e, func() error { r.noteRound(f); return nil }); err != nil {
		return err
	}
	if err := r.awaitGeneration(ctx, vdi, f.Generation); err != nil {
		return err
	}
	if !r.copies.AllUpToDate(e) {
		if err := r.verifyIntents(ctx, f); err != nil {
			return fmt.Errorf("flush VDI %v: %w", vdi, r.retryIfFull(err))
		}
	}
	for {
		err := r.store.Flush(ctx, vdi)
		bad := slices.DeleteFunc(r.store.BadObjects(), func(id sheep.ObjectID) bool { return id.VDI() != vdi })
		if !errors.Is(err, sheep.ErrIO) || len(bad) == 0 || r.store.Err() != nil {
			return r.classifyError(sheep.InodeObject(vdi), err)
		}
		for _, id := range bad { // a fetched copy is durable
			r.copies.MarkBad(id)
			err := r.verifier.Verify(ctx, sheep.Ref{ID: id, Epoch: e})
			if errors.Is(err, ErrNotHolder) { // flushes fail until the purge
				err = fmt.Errorf("%w: the surplus copy of object %v is bad", sheep.ErrIO, id)
			}
			if err != nil {
				return fmt.Errorf("flush VDI %v: %w", vdi, err)
			}
		}
	}
}

// verifyWidth is how many objects a flush verifies at a time. A verification mostly waits
// for other nodes, and for a commit that many can share.
const verifyWidth = 32

// verifyIntents verifies the objects that this node has written lately, and that f must cover.
func (r *Replica) verifyIntents(ctx context.Context, f sheep.Flush) error {
	ids := r.copies.OwnIntents(f.VDI)
	if len(f.Scope) == 0 {
		ids = slices.DeleteFunc(append(ids, r.store.Intents()...), func(id sheep.ObjectID) bool { return id.VDI() != f.VDI })
		slices.Sort(ids)
		ids = r.verifier.Unflushed(ctx, f.Epoch, slices.Compact(ids))
	} else {
		own := ids
		slices.Sort(own)
		ids = slices.DeleteFunc(slices.Clone(f.Scope), func(id sheep.ObjectID) bool {
			_, named := slices.BinarySearch(own, id)
			return id.VDI() != f.VDI || !named && !r.store.InIntentLog(id)
		})
	}
	return r.verifyAll(ctx, f.Epoch, ids)
}

// verifyAll begins no more verifications after an error, but it cancels none. A cancelled one
// would end with the error of another object, and take that for a failure of the local drive.
func (r *Replica) verifyAll(ctx context.Context, e sheep.Epoch, ids []sheep.ObjectID) error {
	group, healthy := errgroup.WithContext(ctx)
	group.SetLimit(verifyWidth)
	for _, id := range ids {
		// Neither an intact copy nor a lagging one can pass for one that has later writes.
		if r.verifier.Intact(id) || r.copies.Lagging(id) {
			continue
		}
		group.Go(func() error {
			if healthy.Err() != nil {
				return context.Cause(healthy)
			}
			err := r.verifier.Verify(ctx, sheep.Ref{ID: id, Epoch: e})
			if errors.Is(err, ErrNotHolder) {
				return nil
			}
			return err
		})
	}
	return group.Wait()
}
