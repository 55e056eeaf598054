package gateway

import (
	"context"
	"errors"

	"sheepdog/sheep"
	"sheepdog/sheep/base/inflight"
)

// Read fills p from offset off of the object, after the earlier writes to the same range.
// It checks the lease after it has the data, so an expelled node returns nothing outdated.
func (g *Gateway) Read(ctx context.Context, ref sheep.Ref, p []byte, off uint32) error {
	return g.read(ctx, ref, p, off, true)
}

// read is Read. A request that is not local has been forwarded, and is not forwarded again.
func (g *Gateway) read(ctx context.Context, ref sheep.Ref, p []byte, off uint32, local bool) (err error) {
	always, ifOwned := g.cacheForRead(ref)
	if ref.Cache = always; always {
		err = g.below.Read(ctx, ref, p, off)
	}
	for again := !always; again; {
		d := g.disk(ref.ID.VDI())
		var a admission
		if a, err = d.admitRead(ctx, g, ref.Caller, local); err != nil {
			return err
		}
		if a.remote.Addr.IsValid() && !local {
			return &sheep.NotOwnerError{VDI: d.id, Owner: a.remote}
		}
		ref.Unowned, ref.Cache = a.free, a.owned && ifOwned
		if again, err = g.readAdmitted(ctx, d, a, ref, p, off); again {
			if err := d.waitChange(ctx, g, a.changed); err != nil {
				return err
			}
		}
	}
	if err != nil {
		return err
	}
	return g.cluster.Lease()
}

// readAdmitted reads where a says. With again the read has to wait for news of the owner.
func (g *Gateway) readAdmitted(ctx context.Context, d *disk, a admission, ref sheep.Ref, p []byte, off uint32) (again bool, err error) {
	switch {
	case a.owned:
		defer d.release(a)
		return false, g.readInOrder(ctx, d, ref, p, off)
	case a.remote.Addr.IsValid():
		inflight.Of(ctx).AsksOwner(a.remote)
		err = g.owners.Read(ctx, a.remote, ref, p, off)
		return sheep.NextOwner.MayCure(err), err
	case a.free && !ref.ID.Metadata() && g.losses.PossibleLoss(d.id).Resumable:
		// The client is about to miss the cached writes of a dead owner. A new ownership
		// keeps them from appearing later.
		err = g.own(ctx, d.id)
		return err == nil, err
	}
	ref.Generation = a.generation
	err = g.below.Read(ctx, ref, p, off)
	return errors.Is(err, sheep.ErrStaleOwner), err // a holder knows of an owner
}

// readInOrder is read at the owner.
func (g *Gateway) readInOrder(ctx context.Context, d *disk, ref sheep.Ref, p []byte, off uint32) error {
	t, err := d.order.enter(ctx, ref, uint64(off), uint64(off)+uint64(len(p)), false)
	if err != nil {
		return err
	}
	defer d.order.leave(ref.ID, t)
	return g.below.Read(ctx, ref, p, off)
}
