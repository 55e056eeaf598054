package gateway

import (
	"context"
	"fmt"

	"sheepdog/sheep"
)

// Recreate makes an object anew in place of copies that nobody can read, under the
// ownership of this gateway. Unlike Write it does not wait for the requests to the
// object that are under way, which wait for it to be readable, and it does not ask
// whether the VDI is a snapshot, or locked. If another gateway owns the VDI it returns a
// *sheep.NotOwnerError.
func (g *Gateway) Recreate(ctx context.Context, ref sheep.Ref, w *sheep.Write) error {
	d := g.disk(ref.ID.VDI())
	a, err := g.route(ctx, nil, d, nil)
	if err == nil {
		defer d.release(a)
		ref.Generation = a.generation
		err = g.below.Write(ctx, ref, w)
	}
	if err != nil {
		return fmt.Errorf("remake object %v: %w", ref.ID, err)
	}
	return nil
}
