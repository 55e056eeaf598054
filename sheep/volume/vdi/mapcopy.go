package vdi

import (
	"context"
	"errors"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/inode"
)

// A MapCopy lets a new VDI share the objects of its base. A plan has frozen both. It calls Copy,
// CountInBase and ClearCounts in this order, and may repeat each until it begins the next.
type MapCopy struct {
	next        Next
	shape       inode.Shape // of a hyper volume
	base, child sheep.VDI
	used        []uint32 // first slots of the pages that Copy found in use, if it ran
	counted     bool     // child may have a count other than 0
}

// MapCopy returns the copy from base to child. resumed says that another one may have begun it.
func (g *Guard) MapCopy(base, child sheep.VDI, resumed bool) *MapCopy {
	return &MapCopy{next: g.next, shape: g.shape, base: base, child: child, counted: resumed}
}

// Copy copies the slots of base that are in use. A reference of the copy has
// the next generation and, for now, the count of the original.
func (c *MapCopy) Copy(ctx context.Context) error {
	if c.child.Hyper {
		return WithResult(proto.ErrVDIWrite, inode.CopyTree(ctx, c.next, c.base, c.child, c.shape))
	}
	buf := make([]byte, inode.PageSlots*proto.GRefSize)
	base := c.base.Ref(sheep.InodeObject(c.base.ID))
	err := inode.ReadMap(ctx, c.next, c.base, 0, proto.MaxMapEntries, func(page inode.MapPage) error {
		grefs := buf[:page.Len()*proto.GRefSize]
		if err := c.next.Read(ctx, base, grefs, grefOffset(page.First)); err != nil {
			return WithResult(proto.ErrBaseVDIRead, err)
		}
		c.used = append(c.used, page.First)
		for i := range page.Len() {
			r := gref{}
			if page.Owner(i) != 0 {
				r = grefAt(grefs, i)
				r.generation++
				c.counted = c.counted || r.count != 0
			}
			putGref(grefs, i, r)
		}
		if err := writeRuns(ctx, c.next, c.child, inode.SlotOffset(page.First), page.Slots); err != nil {
			return WithResult(proto.ErrVDIWrite, err)
		}
		return WithResult(proto.ErrVDIWrite, writeRuns(ctx, c.next, c.child, grefOffset(page.First), grefs))
	})
	return WithResult(proto.ErrBaseVDIRead, err)
}

// CountInBase sets each count of base to its saved value in child, plus n. The values
// are absolute, so the step may be repeated.
func (c *MapCopy) CountInBase(ctx context.Context, n uint32) error {
	return c.eachReference(ctx, func(first uint32, grefs []byte) error {
		return runs(grefs, func(from, to int) error {
			part := grefs[from:to]
			for i := range len(part) / proto.GRefSize {
				if r := grefAt(part, i); r != (gref{}) {
					putGref(part, i, gref{generation: r.generation - 1, count: r.count + n})
				}
			}
			err := inode.Write(ctx, c.next, c.base, grefOffset(first)+uint32(from), part)
			return WithResult(proto.ErrBaseVDIWrite, err)
		})
	})
}

// eachReference calls fn with the references of child, page by page. The reference of a
// used slot is never zero, because its generation is at least 1. A hyper volume has none.
func (c *MapCopy) eachReference(ctx context.Context, fn func(first uint32, grefs []byte) error) error {
	if c.child.Hyper {
		return nil
	}
	buf := make([]byte, inode.PageSlots*proto.GRefSize)
	child := c.child.Ref(sheep.InodeObject(c.child.ID))
	page := func(first uint32) error {
		if err := c.next.Read(ctx, child, buf, grefOffset(first)); err != nil {
			return WithResult(proto.ErrVDIWrite, err)
		}
		return fn(first, buf)
	}
	if c.used != nil {
		for _, first := range c.used {
			if err := page(first); err != nil {
				return err
			}
		}
		return nil
	}
	return inode.ReadMap(ctx, c.next, c.child, 0, proto.MaxMapEntries, func(p inode.MapPage) error { return page(p.First) })
}

// ClearCounts clears the counts of child, because no VDI has copied its map yet.
func (c *MapCopy) ClearCounts(ctx context.Context) error {
	if !c.counted {
		return nil
	}
	return c.eachReference(ctx, func(first uint32, grefs []byte) error {
		counted := false
		for i := range len(grefs) / proto.GRefSize {
			r := grefAt(grefs, i)
			counted = counted || r.count != 0
			putGref(grefs, i, gref{generation: r.generation})
		}
		if !counted {
			return nil
		}
		return writeRuns(ctx, c.next, c.child, grefOffset(first), grefs)
	})
}

// MoveContent gives the empty inode of to the map of from with its references unchanged, and copies
// stateSize bytes of saved VM state. Only one of the two VDIs may keep a name afterwards.
func (g *Guard) MoveContent(ctx context.Context, from, to sheep.VDI, stateSize uint64) error {
	for i := uint64(0); i < maxVMStatePart && i<<from.BlockShift < stateSize; i++ {
		source := from.Ref(sheep.VMStateObject(from.ID, uint32(i)))
		err := g.next.Write(ctx, to.Ref(sheep.VMStateObject(to.ID, uint32(i))), &sheep.Write{Create: true, From: &source, Durable: true})
		if errors.Is(err, sheep.ErrNoObject) {
			break // a client may write a size without a state
		} else if err != nil {
			return err
		}
	}
	if from.Hyper {
		return inode.CopyTree(ctx, g.next, from, to, g.shape)
	}
	return inode.ReadMap(ctx, g.next, from, 0, proto.MaxMapEntries, func(page inode.MapPage) error {
		grefs := make([]byte, page.Len()*proto.GRefSize)
		err := g.next.Read(ctx, from.Ref(sheep.InodeObject(from.ID)), grefs, grefOffset(page.First))
		if err == nil {
			err = writeRuns(ctx, g.next, to, grefOffset(page.First), grefs)
		}
		if err != nil {
			return err
		}
		return writeRuns(ctx, g.next, to, inode.SlotOffset(page.First), page.Slots)
	})
}

// RemoveMoved removes the objects of v that MoveContent has copied.
func (g *Guard) RemoveMoved(ctx context.Context, v sheep.VDI) error {
	h, err := inode.ReadHeader(ctx, g.next, v)
	if err != nil {
		return err
	}
	d := Deletion{next: g.next, vdi: v}
	if err := d.removeVMState(ctx, h.VMStateSize); err != nil || !v.Hyper {
		return err
	}
	leaves, err := inode.NewTree(g.next, v).Nodes(ctx)
	for _, id := range leaves {
		err = errors.Join(err, ignoreMissing(g.next.Remove(ctx, v.Ref(id))))
	}
	return err
}

// writeRuns writes the parts of p that are not zero, so that the inode stays sparse.
func writeRuns(ctx context.Context, to sheep.Objects, v sheep.VDI, off uint32, p []byte) error {
	return runs(p, func(from, end int) error { return inode.Write(ctx, to, v, off+uint32(from), p[from:end]) })
}
