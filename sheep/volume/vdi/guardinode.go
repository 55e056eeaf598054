package vdi

import (
	"context"
	"fmt"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/inode"
)

// A change of a map has three steps: write the slots, clear their references, release the
// former objects. Each step is durable before the next begins. So a crash can leak an
// object, but cannot leave a slot that names a removed one.
//
// The Guard compares the new slots with the stored ones. A client that repeats its write
// changes no slot, and so releases nothing twice.

// chunkSlots is how many slots of a map are written, and their objects
// released, while other requests to the inode wait.
const chunkSlots = 4096

// writeInode has the owner of v run WriteOwned.
func (g *Guard) writeInode(ctx context.Context, v sheep.VDI, ref sheep.Ref, w *sheep.Write) error {
	if w.Len() == 0 {
		return g.next.Write(ctx, ref, w)
	}
	if err := checkInodeWrite(v, w); err != nil {
		return err
	}
	if !touchesMap(w) {
		g.pendingTags.note(g.caller.Copy().Client.Addr, v.ID, w)
		g = g.onBehalf(g.caller.WithoutClaim()) // a resize or a tag needs no lock
	}
	return atOwner(ctx,
		func() error { return g.WriteOwned(ctx, ref, w) },
		func() error { return g.next.ForwardWrite(ctx, ref, w) })
}

// WriteOwned changes the inode ref.ID, or creates a data object. It fails with
// sheep.ErrNotOwner unless this gateway owns the VDI. It may be repeated.
//
// Of the header it takes only the fields that clients own. In the map it releases the
// former object of each changed slot. It ignores the references behind the map.
//
// A snapshot refuses every change of its map but one that empties it.
func (g *Guard) WriteOwned(ctx context.Context, ref sheep.Ref, w *sheep.Write) error {
	g = g.onBehalf(ref.Caller)
	ref, v, err := g.resolve(ctx, ref.ID)
	if err != nil {
		return noObject(err)
	}
	if ref.ID.Kind() == sheep.KindData && w.Create {
		return g.createOwned(ctx, ref, w)
	}
	if ref.ID.Kind() != sheep.KindInode {
		return fmt.Errorf("%w: %v is not an inode", sheep.ErrInvalid, ref.ID)
	}
	if err := checkInodeWrite(v, w); err != nil {
		return err
	}
	end := w.Off + w.Len()
	if v.Hyper && w.Off >= inboxOffset {
		return g.enterTree(ctx, v, ref, w.Data)
	}
	if v.Hyper && w.Off == proto.MapOffset {
		return g.clearTree(ctx, v, ref)
	}
	if w.Off < proto.MapOffset {
		var drops []drop
		err := g.exclusive(ctx, ref.ID, func(g *Guard, below sheep.Objects) error {
			if now, ok := g.table.VDI(v.ID); ok {
				v = now // a snapshot may have been taken since
			}
			err := mergeHeader(ctx, below, v, ref, w.Off, content(w, w.Off, min(end, proto.MapOffset)))
			if err == nil && v.Hyper && end > proto.MapOffset { // the tree's root goes with the header
				drops, err = g.mergeRoot(ctx, below, v, ref, content(w, proto.MapOffset, min(end, proto.MapEnd)))
			}
			return err
		})
		g.releaseAll(ctx, v.ID, drops)
		if err != nil || v.Hyper {
			return err
		}
	}
	for at := max(w.Off, proto.MapOffset); at < min(end, proto.MapEnd); {
		to := min(at+chunkSlots*proto.MapEntrySize, end, proto.MapEnd)
		if err := g.writeSlots(ctx, v, ref, (at-proto.MapOffset)/proto.MapEntrySize, content(w, at, to), empties(w)); err != nil {
			return err
		}
		at = to
	}
	return nil
}

// checkInodeWrite refuses what no client has a reason to write. That includes references
// and partial slots, either of which would corrupt the counts.
func checkInodeWrite(v sheep.VDI, w *sheep.Write) error {
	end := uint64(w.Off) + uint64(w.Len())
	switch {
	case w.Create || w.From != nil || end > sheep.InodeSize:
	case v.Hyper && w.Off == inboxOffset && w.Zero == 0:
		return nil
	case w.Off >= proto.MapEnd:
	case !touchesMap(w):
		return nil
	case v.Hyper && w.Off == proto.MapOffset && end >= proto.MapEnd && inode.IsZero(w.Data):
		return nil
	case v.Hyper && w.Off >= proto.MapOffset:
		return fmt.Errorf("%w: the map of hyper volume %v is a tree", sheep.ErrInvalid, v.ID)
	case max(w.Off, proto.MapOffset)%proto.MapEntrySize != proto.MapOffset%proto.MapEntrySize,
		min(end, proto.MapEnd)%proto.MapEntrySize != proto.MapEnd%proto.MapEntrySize:
	case v.Snapshot && !v.Hyper && !empties(w):
		return sheep.ErrReadOnly
	default:
		return nil
	}
	return fmt.Errorf("%w: write of %d bytes at %d of the inode of VDI %v", sheep.ErrInvalid, w.Len(), w.Off, v.ID)
}

// empties reports whether w is a step of a deletion by a client of C Sheepdog: zeroes as Data,
// within the map. A write with Zero is a discard.
func empties(w *sheep.Write) bool {
	return w.Zero == 0 && w.Off >= proto.MapOffset && w.Off+w.Len() <= proto.MapEnd && inode.IsZero(w.Data)
}

// touchesMap reports whether w writes slots.
func touchesMap(w *sheep.Write) bool {
	return w.Off < proto.MapEnd && uint64(w.Off)+uint64(w.Len()) > proto.MapOffset
}

// content returns the bytes [from, to) of the object as w writes them.
func content(w *sheep.Write, from, to uint32) []byte {
	if w.Zero != 0 {
		return make([]byte, to-from)
	}
	return w.Data[from-w.Off : to-w.Off]
}

// writeSlots writes slots into the map from slot first on, and releases their former
// objects. emptying says that the write is a step of a deletion.
func (g *Guard) writeSlots(ctx context.Context, v sheep.VDI, ref sheep.Ref, first uint32, slots []byte, emptying bool) error {
	if inode.IsZero(slots) {
		if err := g.AwaitCreations(ctx, g.next, v.ID, first, len(slots)/proto.MapEntrySize); err != nil {
			return err
		}
	}
	drops, err := g.changeMap(ctx, v, ref, first, slots, emptying)
	g.releaseAll(ctx, v.ID, drops)
	return err
}

// changeMap writes slots and removes the unshared objects that they named. It returns
// the shared ones. The caller releases these outside Exclusive, because a release may
// wait for this VDI.
func (g *Guard) changeMap(ctx context.Context, v sheep.VDI, ref sheep.Ref, first uint32, slots []byte, emptying bool) (drops []drop, err error) {
	err = g.exclusive(ctx, ref.ID, func(g *Guard, below sheep.Objects) error {
		v, ok := g.table.VDI(v.ID) // a snapshot may have been taken since
		if !ok {
			return sheep.ErrNoObject
		}
		switch {
		case emptying:
			if err := markEmptied(ctx, below, v); err != nil {
				return err
			}
		case v.Snapshot: // also a deleted one: the client goes on with the new head
			return sheep.ErrReadOnly
		case v.Deleted:
			return sheep.ErrNoVDI
		}
		drops, err = changeSlots(ctx, below, ref, first, slots)
		g.watchers.notify(v.ID, first, slots, err)
		if err != nil {
			return err
		}
		// This must precede the next write to the inode. A client may repeat its write
		// and then create the objects anew.
		drops = g.removeUnshared(ctx, below, v, drops)
		return nil
	})
	if err != nil {
		return nil, err
	}
	return drops, nil
}

// releaseAll releases the objects that the map of vdi has dropped. The map write is
// done, so the releases go on without the client.
func (g *Guard) releaseAll(ctx context.Context, vdi sheep.VDIID, drops []drop) {
	if len(drops) == 0 {
		return
	}
	g = g.onBehalf(&sheep.Caller{Client: g.caller.Copy().Client, Grant: g.caller.Copy().Grant})
	if v, _ := g.table.VDI(vdi); v.Hyper {
		for some := range slices.Chunk(drops, releaseBatch) {
			if err := g.releaseEntries(ctx, v, entriesOf(some), removals); err != nil {
				g.cfg.Log.Warn("released objects were not removed, they may leak", "vdi", vdi, "err", err)
			}
		}
		return
	}
	for _, d := range drops {
		if err := g.release(ctx, d); err != nil {
			g.cfg.Log.Warn("a released object was not counted, it may leak", "oid", d.id(), "vdi", vdi, "err", err)
		}
	}
}

// changeSlots durably writes the slots that differ from the stored ones, then clears
// their references. It returns the former contents of the changed slots.
func changeSlots(ctx context.Context, below sheep.Objects, ref sheep.Ref, first uint32, slots []byte) ([]drop, error) {
	old := make([]byte, len(slots))
	if err := below.Read(ctx, ref, old, inode.SlotOffset(first)); err != nil {
		return nil, err
	}
	return replaceSlots(ctx, below, ref, first, old, slots)
}

// replaceSlots is changeSlots for a caller that has read the stored slots into old.
func replaceSlots(ctx context.Context, below sheep.Objects, ref sheep.Ref, first uint32, old, slots []byte) ([]drop, error) {
	lo, hi := changed(old, slots)
	if lo == hi {
		return nil, nil
	}
	old, slots = old[lo*proto.MapEntrySize:hi*proto.MapEntrySize], slots[lo*proto.MapEntrySize:hi*proto.MapEntrySize]
	first += uint32(lo)
	grefs := make([]byte, (hi-lo)*proto.GRefSize)
	if err := below.Read(ctx, ref, grefs, grefOffset(first)); err != nil {
		return nil, err
	}

	w := sheep.Write{Off: inode.SlotOffset(first), Data: slots, Durable: true}
	var drops []drop
	cleared := make([]byte, len(grefs))
	copy(cleared, grefs)
	for i := range hi - lo {
		was, now := inode.OwnerAt(old, i), inode.OwnerAt(slots, i)
		if was == now {
			continue
		}
		index := first + uint32(i)
		if now >= sheep.MaxVDIs {
			return nil, fmt.Errorf("%w: %#x in the map is not a VDI", sheep.ErrInvalid, uint32(now))
		}
		if was != 0 {
			drops = append(drops, drop{owner: was, index: index, ref: grefAt(grefs, i)})
		}
		putGref(cleared, i, gref{})
	}
	if err := below.Write(ctx, ref, &w); err != nil {
		return nil, err
	}
	from, to := difference(grefs, cleared)
	if from == to {
		return drops, nil
	}
	return drops, below.Write(ctx, ref, &sheep.Write{
		Off: grefOffset(first) + uint32(from), Data: cleared[from:to], Durable: true,
	})
}

// changed returns the shortest range of slots outside of which old and now are
// equal.
func changed(old, now []byte) (lo, hi int) {
	from, to := difference(old, now)
	return from / proto.MapEntrySize, (to + proto.MapEntrySize - 1) / proto.MapEntrySize
}
