package blockdev

import (
	"cmp"
	"context"

	"sheepdog/sheep"
	"sheepdog/sheep/base/block"
)

// An Extent is the allocation state of a range of a Disk.
type Extent = block.Extent

// The states of a range.
const (
	ExtentHole   = block.Hole
	ExtentData   = block.Data
	ExtentShared = block.Shared
)

// Extents yields the states of the n bytes from off, in order and without gaps. Adjacent
// extents differ. It ends early if yield returns false or the caller (see For) has gone.
//
// It reads only the map, so the state changes only at the borders of objects. A concurrent
// write may or may not show.
func (d *Disk) Extents(ctx context.Context, off, n uint64, yield func(length uint64, e Extent) bool) error {
	h, err := d.begin("list extents of", off, n)
	if err != nil || n == 0 {
		return err
	}
	op := d.op()
	defer d.done(op)
	shift := h.vdi.BlockShift
	end := off + n
	last := (end-1)>>shift + 1
	owners := make([]sheep.VDIID, min(last-off>>shift, cachedSlots))
	length, state := uint64(0), ExtentHole
	for index, try := off>>shift, 1; index < last; {
		if h = d.head.Load(); h == nil {
			return ErrClosed
		}
		if err := d.abandoned(ctx, h, "list extents of"); err != nil {
			return err
		}
		part := owners[:min(last-index, cachedSlots-index%cachedSlots)]
		next, err := index, h.owners(ctx, op, uint32(index), part)
		if err == nil {
			next, err = h.skipHole(ctx, op, index+uint64(len(part)), last, part)
		}
		if err != nil {
			if next := d.prepareRetry(ctx, h, uint32(index), err); next != nil || try == maxAttempts {
				return h.fail("list extents of", 0, cmp.Or(next, err))
			}
			try++
			continue
		}
		for i, owner := range part {
			e := h.extent(owner)
			if e != state && length > 0 {
				if !yield(length, state) {
					return nil
				}
				length = 0
			}
			state = e
			from := max(off, (index+uint64(i))<<shift)
			length += min(end, (index+uint64(i)+1)<<shift) - from
		}
		if skipped := index + uint64(len(part)); next > skipped { // the part was a hole
			length += min(end, next<<shift) - skipped<<shift
		}
		index, try = next, 1
	}
	yield(length, state)
	return nil
}

// extent returns the state of a slot with this owner.
func (h *head) extent(owner sheep.VDIID) Extent {
	switch owner {
	case 0:
		return ExtentHole
	case h.vdi.ID:
		return ExtentData
	}
	return ExtentShared
}
