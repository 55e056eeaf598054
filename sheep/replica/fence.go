package replica

import (
	"context"
	"fmt"
	"sync/atomic"

	"sheepdog/sheep"
)

// A fence is what the replica knows of the ownership of one VDI.
type fence struct {
	newest atomic.Uint64 // generation that the log has granted
	ended  atomic.Uint64 // last generation that ended without a successor
	rounds rounds
}

func (r *Replica) fence(vdi sheep.VDIID) *fence {
	v, ok := r.fences.Load(vdi)
	if !ok {
		v, _ = r.fences.LoadOrStore(vdi, new(fence))
	}
	return v.(*fence)
}

// Fence records that the log has granted generation g of vdi. From now on the replica
// refuses older generations.
func (r *Replica) Fence(vdi sheep.VDIID, g sheep.Generation) {
	f := r.fence(vdi)
	for {
		seen := f.newest.Load()
		if uint64(g) <= seen {
			return
		}
		if f.newest.CompareAndSwap(seen, uint64(g)) {
			return
		}
	}
}

// Generation returns the generation under which vdi has an owner, or 0.
func (r *Replica) Generation(vdi sheep.VDIID) sheep.Generation {
	f := r.fence(vdi)
	if g := f.newest.Load(); f.ended.Load() < g {
		return sheep.Generation(g)
	}
	return 0
}

// Free records that generation g of vdi has ended and the VDI has no owner. Calls must
// come in log order.
func (r *Replica) Free(vdi sheep.VDIID, g sheep.Generation) { r.fence(vdi).ended.Store(uint64(g)) }

// checkUnowned refuses an Unowned read if vdi has an owner. The owner's writes may have
// reached only some copies, so the read must go through the owner.
func (r *Replica) checkUnowned(vdi sheep.VDIID) error {
	if g := r.Generation(vdi); g != 0 {
		return fmt.Errorf("read of VDI %v, which has an owner since generation %d: %w", vdi, g, sheep.ErrStaleOwner)
	}
	return nil
}

// checkGeneration accepts only the newest generation, and the generation 0 of reads.
func (r *Replica) checkGeneration(id sheep.ObjectID, g sheep.Generation) error {
	if g == 0 {
		return nil
	}
	vdi := id.VDI()
	f := r.fence(vdi)
	seen := sheep.Generation(f.newest.Load())
	switch {
	case g == seen:
		return nil
	case g > seen:
		return errAhead
	}
	return fmt.Errorf("write to VDI %v under generation %d, the newest is %d: %w", vdi, g, seen, sheep.ErrStaleOwner)
}

// awaitGeneration returns nil once this node knows generation g of vdi, or a newer one. If
// the log has never granted g, the error is sheep.ErrStaleOwner.
func (r *Replica) awaitGeneration(ctx context.Context, vdi sheep.VDIID, g sheep.Generation) error {
	newest := &r.fence(vdi).newest
	if newest.Load() >= uint64(g) {
		return nil
	}
	if err := r.epochs.Sync(ctx); err != nil {
		return fmt.Errorf("ask for the owner of VDI %v: %w", vdi, err)
	}
	if newest.Load() < uint64(g) {
		return fmt.Errorf("write to VDI %v under generation %d, which nobody was granted: %w", vdi, g, sheep.ErrStaleOwner)
	}
	return nil
}
