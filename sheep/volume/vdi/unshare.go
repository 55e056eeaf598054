package vdi

import (
	"context"
	"encoding/binary"
	"errors"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/inode"
)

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
	return g.replaceSlot(ctx, v, ref, shared)
}

// replaceEntry is replaceSlot for a hyper volume.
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

// replaceSlot enters the copy ref into the map of v if its slot still names shared.
// Otherwise it removes the copy.
func (g *Guard) replaceSlot(ctx context.Context, v sheep.VDI, ref sheep.Ref, shared sheep.VDIID) (drops []drop, err error) {
	index := ref.ID.Index()
	head := v.Ref(sheep.InodeObject(v.ID))
	err = g.exclusive(ctx, head.ID, func(g *Guard, below sheep.Objects) (err error) {
		slot := make([]byte, proto.MapEntrySize)
		if err := below.Read(ctx, head, slot, inode.SlotOffset(index)); err != nil {
			return err
		}
		if inode.OwnerAt(slot, 0) != shared {
			return ignoreMissing(below.Remove(ctx, ref))
		}
		binary.LittleEndian.PutUint32(slot, uint32(v.ID))
		drops, err = changeSlots(ctx, below, head, index, slot)
		g.watchers.notify(v.ID, index, slot, err)
		return err
	})
	if err != nil {
		return nil, err
	}
	return drops, nil
}
