package replica

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"sheepdog/sheep"
)

// A reign is what the replica knows of the owners of a VDI. Its times count from the
// begin of the replica; 0 is never.
type reign struct {
	newest  atomic.Uint64 // generation that the log has granted
	ended   atomic.Uint64 // generation of the last ownership after which there was none
	changed atomic.Int64  // when data changed last, or somebody tried to change it
	before  atomic.Int64  // likewise, under older generations
}

func (r *Replica) reign(vdi sheep.VDIID) *reign {
	v, ok := r.reigns.Load(vdi)
	if !ok {
		v, _ = r.reigns.LoadOrStore(vdi, new(reign))
	}
	return v.(*reign)
}

// Fence takes note that the log has granted generation g of the ownership of vdi: older
// ones are refused from now on.
func (r *Replica) Fence(vdi sheep.VDIID, g sheep.Generation) {
	rg := r.reign(vdi)
	for {
		seen := rg.newest.Load()
		if uint64(g) <= seen {
			return
		}
		if rg.newest.CompareAndSwap(seen, uint64(g)) {
			rg.before.Store(rg.changed.Load()) // after newest: what is admitted yet has been noted
			return
		}
	}
}

// Free says that nobody owns vdi after the ownership with the generation g. Calls come in
// the order of the cluster's log.
func (r *Replica) Free(vdi sheep.VDIID, g sheep.Generation) { r.reign(vdi).ended.Store(uint64(g)) }

// checkUnowned refuses the read of a gateway that knows of no owner of vdi if there is
// one, whose writes may be on some copies only. Reads go through it from now on.
func (r *Replica) checkUnowned(vdi sheep.VDIID) error {
	rg := r.reign(vdi)
	if g := rg.newest.Load(); rg.ended.Load() < g {
		return fmt.Errorf("read of VDI %v, which has an owner since generation %d: %w", vdi, g, sheep.ErrStaleOwner)
	}
	return nil
}

// LastChange returns how long ago data of vdi changed here last before generation g was
// granted, or false if that was in no reign that this replica knows of.
func (r *Replica) LastChange(ctx context.Context, vdi sheep.VDIID, g sheep.Generation) (time.Duration, bool, error) {
	if err := r.awaitGeneration(ctx, vdi, g); err != nil {
		return 0, false, err
	}
	last := r.reign(vdi).before.Load()
	return time.Since(r.began) - time.Duration(last), last != 0, nil
}

// checkGeneration refuses changes to an object under every generation but the newest.
// Generation 0 is a read's.
func (r *Replica) checkGeneration(id sheep.ObjectID, g sheep.Generation) error {
	if g == 0 {
		return nil
	}
	vdi := id.VDI()
	rg := r.reign(vdi)
	if !id.Metadata() {
		rg.changed.Store(int64(time.Since(r.began)))
	}
	seen := sheep.Generation(rg.newest.Load())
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
	newest := &r.reign(vdi).newest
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
