package vdi

import (
	"context"
	"errors"
	"fmt"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/inode"
)

// Unshare gives a head its own durable copy of the object that it shares at the index of
// ref.ID. It never changes what the volume reads.
func (g *Guard) Unshare(ctx context.Context, ref sheep.Ref) error {
	return g.upkeep(ctx, ref, sheep.Upkeep{})
}

// Reclaim releases a head's own object if it holds only zeroes. The search for data begins at
// off. Reclaim never changes what the volume reads.
func (g *Guard) Reclaim(ctx context.Context, ref sheep.Ref, off uint32) error {
	return g.upkeep(ctx, ref, sheep.Upkeep{Reclaim: true, Off: off})
}

// upkeep has the owner of the VDI run UpkeepOwned.
func (g *Guard) upkeep(ctx context.Context, ref sheep.Ref, u sheep.Upkeep) error {
	g = g.onBehalf(ref.Caller)
	ref, _, err := g.resolveHead(ctx, ref.ID)
	if err != nil {
		return err
	}
	return atOwner(ctx,
		func() error { return g.UpkeepOwned(ctx, ref, u) },
		func() error { return g.next.ForwardUpkeep(ctx, ref, u) })
}

// UpkeepOwned carries out u. It fails with sheep.ErrNotOwner unless this gateway owns the
// VDI. It may be repeated.
func (g *Guard) UpkeepOwned(ctx context.Context, ref sheep.Ref, u sheep.Upkeep) error {
	g = g.onBehalf(ref.Caller)
	id := ref.ID
	var dropped []drop
	err := g.exclusive(ctx, id, func(g *Guard, below sheep.Objects) error {
		switch ref, v, err := g.resolveHead(ctx, id); {
		case err != nil:
			return err
		case id.Kind() != sheep.KindData || !v.Hyper && id.Index() >= proto.MaxMapEntries || u.Off > ref.Size:
			return fmt.Errorf("%w: VDI %v has no byte %d of data object %v", sheep.ErrInvalid, v.ID, u.Off, id)
		case u.Reclaim:
			return g.reclaim(ctx, below, v, ref, u.Off)
		default:
			dropped, err = g.unshare(ctx, below, v, ref)
			return err
		}
	})
	g.releaseAll(ctx, id.VDI(), dropped) // before the caller reports that nothing is shared any more
	return err
}

// unshare copies the object that head v shares at the index of ref into ref, which has the
// policy of v. It does nothing for a hole or an object of v. The caller has exclusive
// access to ref, and releases the returned drops afterwards.
//
// A client's write to the index needs ref, so it waits. A discard needs only the inode,
// and may overtake the copy. The copy therefore enters the map only if the slot is unchanged.
func (g *Guard) unshare(ctx context.Context, below sheep.Objects, v sheep.VDI, ref sheep.Ref) ([]drop, error) {
	index := ref.ID.Index()
	shared, err := g.mapped(ctx, v, index)
	if err != nil || shared == 0 || shared == v.ID {
		return nil, err
	}
	create, err := g.creation(ctx, sheep.Write{Create: true, Enter: true, Durable: true}, shared, ref.ID)
	if err == nil {
		err = below.Write(ctx, ref, &create)
	}
	if errors.Is(err, sheep.ErrNoSpace) { // nodes that had room have made copies
		err = errors.Join(err, ignoreMissing(below.Remove(ctx, ref)))
	}
	if err != nil {
		return nil, err
	}
	if v.Hyper {
		return g.replaceEntry(ctx, v, ref, shared)
	}
	return g.enterSlot(ctx, v, ref, shared)
}

// replaceEntry is enterSlot for a hyper volume.
func (g *Guard) replaceEntry(ctx context.Context, v sheep.VDI, ref sheep.Ref, shared sheep.VDIID) ([]drop, error) {
	return g.changeTree(ctx, v, v.Ref(sheep.InodeObject(v.ID)), func(links treeLinks) ([]proto.BTreeEntry, error) {
		var owner [1]sheep.VDIID
		if err := inode.NewTree(links, v).Owners(ctx, ref.ID.Index(), owner[:]); err != nil {
			return nil, err
		}
		if owner[0] != shared {
			return nil, ignoreMissing(links.inode.Remove(ctx, ref)) // past the gateway, where ref is held
		}
		return []proto.BTreeEntry{{Index: ref.ID.Index(), VDI: v.ID}}, nil
	})
}

// The reads of holdsData grow from the first size to the second, in bytes.
const (
	firstProbe = 4 << 10
	lastProbe  = 256 << 10
)

// reclaim releases the object ref of head v if it holds only zeroes. It does nothing for a
// hole or a shared object.
//
// The caller has exclusive access to ref. So a concurrent write either keeps the object
// alive, or finds it missing and creates it again.
func (g *Guard) reclaim(ctx context.Context, below sheep.Objects, v sheep.VDI, ref sheep.Ref, trimEnd uint32) error {
	if owner, err := g.mapped(ctx, v, ref.ID.Index()); err != nil || owner != v.ID {
		return err
	}
	// Data is most likely right behind a trimmed range, or at the start of the object.
	for _, r := range [][2]uint32{{0, firstProbe}, {trimEnd, ref.Size}, {firstProbe, trimEnd}} {
		if found, err := holdsData(ctx, below, ref, r[0], r[1]); found || err != nil {
			return ignoreMissing(err) // a discard needs only the inode, and may have been faster
		}
	}
	return g.Discard(ctx, sheep.Ref{ID: ref.ID, Caller: g.caller})
}

// holdsData reports whether a byte in [from, to) of the object is not zero.
func holdsData(ctx context.Context, below sheep.Objects, ref sheep.Ref, from, to uint32) (bool, error) {
	var buf []byte
	for from < to {
		if len(buf) < lastProbe {
			buf = make([]byte, max(firstProbe, 4*len(buf)))
		}
		p := buf[:min(uint32(len(buf)), to-from)]
		if err := below.Read(ctx, ref, p, from); err != nil {
			return false, err
		}
		if !inode.IsZero(p) {
			return true, nil
		}
		from += uint32(len(p))
	}
	return false, nil
}
