package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"

	"sheepdog/sheep"
)

// Flush makes every deferred write to vdi that this node has answered durable.
// What this node may have lost of them when it started again, or others when
// they left, it has from another node by then: should that one be the next to
// fail, no older copy must pass for what was flushed.
func (r *Replica) Flush(ctx context.Context, e sheep.Epoch, vdi sheep.VDIID) error {
	if err := r.inEpoch(ctx, e, func() error { return nil }); err != nil {
		return err
	}
	if !r.copies.AllUpToDate(e) {
		if err := r.verifyIntents(ctx, e, vdi); err != nil {
			return fmt.Errorf("flush VDI %v: %w", vdi, r.retryIfFull(err))
		}
	}
	for {
		err := r.store.Flush(ctx, vdi)
		bad := slices.DeleteFunc(r.store.BadObjects(), func(id sheep.ObjectID) bool { return id.VDI() != vdi })
		if !errors.Is(err, sheep.ErrIO) || len(bad) == 0 || r.store.Err() != nil {
			return r.classifyError(sheep.InodeObject(vdi), err)
		}
		for _, id := range bad { // fetched from another node they are good, and durable
			r.copies.MarkBad(id)
			err := r.verifier.Verify(ctx, sheep.Ref{ID: id, Epoch: e})
			if errors.Is(err, ErrNotHolder) { // until it is removed as surplus
				err = fmt.Errorf("%w: the surplus copy of object %v is bad", sheep.ErrIO, id)
			}
			if err != nil {
				return fmt.Errorf("flush VDI %v: %w", vdi, err)
			}
		}
	}
}

// verifyWidth is how many objects a flush has compared at a time. A comparison mostly
// waits for other nodes.
const verifyWidth = 8

// verifyIntents verifies the objects of vdi that this node has written lately.
func (r *Replica) verifyIntents(ctx context.Context, e sheep.Epoch, vdi sheep.VDIID) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(verifyWidth)
	for _, id := range append(r.store.Intents(), r.copies.OwnIntents(vdi)...) {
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
