package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"

	"sheepdog/sheep"
)

// Flush makes every deferred write to vdi durable that this node has answered.
//
// After a restart or a departure, a local copy may miss such writes. Flush verifies these
// copies first. Otherwise a stale copy could pass for the flushed one after the next
// failure. If scope is not empty, the caller knows that no other object has unflushed writes.
func (r *Replica) Flush(ctx context.Context, e sheep.Epoch, vdi sheep.VDIID, scope []sheep.ObjectID) error {
	if err := r.inEpoch(ctx, e, func() error { return nil }); err != nil {
		return err
	}
	if !r.copies.AllUpToDate(e) {
		if err := r.verifyIntents(ctx, e, vdi, scope); err != nil {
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
// for other nodes.
const verifyWidth = 8

// verifyIntents verifies the objects of vdi and of the scope that this node has written lately.
func (r *Replica) verifyIntents(ctx context.Context, e sheep.Epoch, vdi sheep.VDIID, scope []sheep.ObjectID) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(verifyWidth)
	if len(scope) == 0 {
		scope = append(r.store.Intents(), r.copies.OwnIntents(vdi)...)
	} else {
		own := r.copies.OwnIntents(vdi)
		slices.Sort(own)
		scope = slices.DeleteFunc(slices.Clone(scope), func(id sheep.ObjectID) bool {
			_, named := slices.BinarySearch(own, id)
			return !named && !r.store.InIntentLog(id)
		})
	}
	for _, id := range scope {
		if id.VDI() != vdi {
			continue
		}
		group.Go(func() error {
			err := r.verifier.Verify(ctx, sheep.Ref{ID: id, Epoch: e})
			if errors.Is(err, ErrNotHolder) {
				return nil
			}
			return err
		})
	}
	return group.Wait()
}
