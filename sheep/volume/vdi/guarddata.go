package vdi

import (
	"context"
	"errors"

	"sheepdog/sheep"
	"sheepdog/sheep/volume/inode"
)

// createData has the owner of v run createOwned.
func (g *Guard) createData(ctx context.Context, ref sheep.Ref, w *sheep.Write) error {
	return atOwner(ctx,
		func() error { return g.createOwned(ctx, ref, w) },
		func() error { return g.next.ForwardWrite(ctx, ref, w) })
}

// createOwned creates data object ref.ID. It fails with sheep.ErrNotOwner unless this
// gateway owns the VDI.
//
// The client's map may be stale, so the stored map decides. If that has the object, the
// creation becomes a write. A new object enters the map before the next request to it
// begins, so the next creator finds it there.
//
// The remains of an interrupted creation are not in the map, and are replaced. The
// remains of one that ran out of space are removed.
func (g *Guard) createOwned(ctx context.Context, ref sheep.Ref, w *sheep.Write) error {
	var dropped []drop
	err := g.exclusive(ctx, ref.ID, func(g *Guard, below sheep.Objects) error {
		ref, v, err := g.resolveHead(ctx, ref.ID)
		if err != nil {
			return err
		}
		defer g.creations.begin(ref.ID)()
		owner, err := g.mapped(ctx, v, ref.ID.Index())
		if errors.Is(err, sheep.ErrNoObject) { // a client restores a VDI, and its inode comes last
			return below.Write(ctx, ref, w)
		}
		if err != nil {
			return err
		}
		if owner == v.ID {
			change := sheep.Write{Off: w.Off, Data: w.Data, Zero: w.Zero, Durable: true} // as a creation is
			if err := below.Write(ctx, ref, &change); w.Enter || !errors.Is(err, sheep.ErrNoObject) {
				return err
			}
		}
		if owner == 0 && w.Zero != 0 {
			return nil // zeroes are there already
		}
		create, err := g.creation(ctx, *w, owner, ref.ID)
		if err == nil {
			err = below.Write(ctx, ref, &create)
		}
		if err == nil && preallocates(w) {
			err = below.Write(ctx, ref, &sheep.Write{Zero: ref.Size, Allocate: true, Durable: true})
		}
		enters := owner != v.ID && (w.Enter || !v.Hyper) // clients of C Sheepdog write the trees of hyper volumes themselves
		switch {
		case err == nil && enters:
			dropped, err = g.enter(ctx, v, ref, owner)
		case errors.Is(err, sheep.ErrNoSpace) && enters: // nodes that had room have made copies, which no map names
			if err := ignoreMissing(below.Remove(ctx, ref)); err != nil {
				g.cfg.Log.Warn("what was made of an object is not removed, it leaks", "oid", ref.ID, "err", err)
			}
		}
		return err
	})
	g.releaseSoon(ctx, ref.ID.VDI(), dropped)
	return err
}

// resolveHead is resolve for a change of a data object that has been admitted. A snapshot
// may have been taken since the request came in.
func (g *Guard) resolveHead(ctx context.Context, id sheep.ObjectID) (sheep.Ref, sheep.VDI, error) {
	ref, v, err := g.resolve(ctx, id)
	switch {
	case err != nil:
	case v.Snapshot: // also a deleted one: the client goes on with the new head
		err = sheep.ErrReadOnly
	case v.Deleted:
		err = sheep.ErrNoVDI
	}
	return ref, v, err
}

// preallocates reports whether the creation w asks for nothing but space, as that of
// dog vdi create -P does.
func preallocates(w *sheep.Write) bool { return w.Len() == 0 && w.From == nil && !w.Enter }

// creation returns the write that creates id, whose slot names owner. With w.Enter the
// present slot decides what is copied. Native clients name the source themselves.
func (g *Guard) creation(ctx context.Context, w sheep.Write, owner sheep.VDIID, id sheep.ObjectID) (sheep.Write, error) {
	if !w.Enter {
		return w, nil
	}
	w.From = nil
	if owner == 0 || owner == id.VDI() {
		return w, nil
	}
	source, _, err := g.resolve(ctx, sheep.DataObject(owner, id.Index()))
	w.From = &source
	return w, err
}

// mapped returns the slot of v at index.
func (g *Guard) mapped(ctx context.Context, v sheep.VDI, index uint32) (sheep.VDIID, error) {
	var owner [1]sheep.VDIID
	if v.Hyper {
		err := inode.NewTree(g.next, v).Owners(ctx, index, owner[:])
		return owner[0], err
	}
	var slot [4]byte
	err := g.next.Read(ctx, v.Ref(sheep.InodeObject(v.ID)), slot[:], inode.SlotOffset(index))
	return inode.OwnerAt(slot[:], 0), err
}
