package gateway

import (
	"context"
	"fmt"

	"sheepdog/sheep"
)

// Recreate replaces an object that nobody can read. It takes no range lock, because the
// requests in flight wait for the object. It also writes to snapshots and to locked VDIs.
// With w.From it may fail half-way, and leaves zeroes in the rest of a large object then.
// If another gateway owns the VDI, the error is a *sheep.NotOwnerError.
func (g *Gateway) Recreate(ctx context.Context, ref sheep.Ref, w *sheep.Write) error {
	d := g.disk(ref.ID.VDI())
	a, err := g.route(ctx, nil, d, nil)
	if err == nil {
		defer d.release(a)
		ref.Generation = a.generation
		if w.From != nil {
			err = g.copyThrough(ctx, g.direct, ref, w, false)
		} else {
			err = g.direct.Write(ctx, ref, w) // a push of the cache may wait for the object, too
		}
		if g.cache != nil {
			g.cache.Invalidate(d.id)
		}
	}
	if err != nil {
		return fmt.Errorf("recreate object %v: %w", ref.ID, err)
	}
	return nil
}
