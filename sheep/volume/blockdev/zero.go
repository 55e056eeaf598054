package blockdev

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"sheepdog/sheep"
	"sheepdog/sheep/base/block"
	"sheepdog/sheep/base/wait"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/inode"
)

// ZeroOptions say how a Disk makes zeroes. The release of whole objects is always durable.
// Reclaim needs a LocalHost. Fast fails with sheep.ErrNotSupported.
type ZeroOptions = block.ZeroOptions

// The steps of Zero. A batch of discards is small, because other writes to the map wait
// while its objects are removed.
const (
	zeroPieces   = 1024 // objects whose allocation is planned at a time
	discardBatch = 64
)

// Zero makes n bytes from off read as zeroes. It releases whole objects and punches
// holes into partial ones. The last object counts as whole up to the end of the disk.
//
// Zero stops between two steps if the caller (see For) has gone.
func (d *Disk) Zero(ctx context.Context, off, n uint64, opt ZeroOptions) error {
	h, err := d.beginWrite("zero", off, n)
	if err != nil || n == 0 {
		return err
	}
	defer d.wrote(opt.Durable)
	if opt.KeepAllocated {
		return d.allocate(ctx, h, off, n, opt)
	}
	parts, first, end := d.zeroPlan(h, off, n)
	if opt.Fast {
		if err := d.zeroesFast(ctx, parts); err != nil {
			return err
		}
	}
	for _, s := range parts {
		if err := d.zeroPart(ctx, s, opt); err != nil {
			return err
		}
	}
	if err = d.discard(ctx, first, end, off+n); errors.Is(err, errGrown) {
		return d.Zero(ctx, off, n, opt)
	}
	return err
}

// zeroPart punches a hole into the object of s. Only the owner of the VDI can reclaim the
// object then, because other clients may be writing to the rest of it.
func (d *Disk) zeroPart(ctx context.Context, s piece, opt ZeroOptions) error {
	err := d.writePiece(ctx, s, sheep.Write{Zero: uint32(s.len), Durable: opt.Durable})
	h := d.head.Load()
	local, ok := d.base.(LocalHost)
	if err != nil || !opt.Reclaim || h == nil || !ok {
		return err
	}
	id := h.object(s.index)
	err = local.Reclaim(ctx, sheep.Ref{ID: id, Caller: d.caller}, s.in+uint32(s.len))
	if err != nil && !errors.Is(err, sheep.ErrReadOnly) { // a new snapshot keeps the object
		return h.fail("reclaim", id, err)
	}
	return nil
}

// errGrown says that the disk has grown, so the tail of its former last object may hold
// data.
var errGrown = errors.New("the volume has become larger")

// zeroPlan splits a range into at most two partial objects and the whole objects [first,
// end).
func (d *Disk) zeroPlan(h *head, off, n uint64) (parts []piece, first, end uint64) {
	size, shift := d.size.Load(), h.vdi.BlockShift
	to := off + n
	add := func(from, to uint64) {
		if from < to {
			parts = append(parts, h.pieceAt(from, to))
		}
	}
	lo := (off + 1<<shift - 1) >> shift << shift
	hi := to >> shift << shift
	if to == size {
		hi = max((to+1<<shift-1)>>shift<<shift, lo)
	}
	if hi < lo { // inside one object
		add(off, to)
		return parts, 0, 0
	}
	add(off, min(lo, to))
	if to > hi {
		add(hi, to)
	}
	return parts, lo >> shift, hi >> shift
}

// zeroesFast fails if one of the parts is shared with a parent, so that it would
// have to be copied.
func (d *Disk) zeroesFast(ctx context.Context, parts []piece) error {
	op := d.op()
	defer d.done(op)
	for _, s := range parts {
		for try := 1; ; try++ {
			h := d.head.Load()
			if h == nil {
				return ErrClosed
			}
			owner, err := h.owner(ctx, op, s.index)
			if err == nil && owner != 0 && owner != h.vdi.ID {
				err = fmt.Errorf("%w: the data is shared and would have to be copied", sheep.ErrNotSupported)
			}
			if err == nil {
				break
			}
			if next := d.prepareRetry(ctx, h, s.index, err); next != nil || try == maxAttempts {
				return h.fail("zero", h.object(s.index), cmp.Or(next, err))
			}
		}
	}
	return nil
}

// allocate makes zeroes that keep their space. It plans a bounded number of pieces at a
// time, because the range may be a whole disk.
func (d *Disk) allocate(ctx context.Context, h *head, off, n uint64, opt ZeroOptions) error {
	if opt.Fast {
		return h.fail("zero", 0, fmt.Errorf("%w: each object would have to be allocated", sheep.ErrNotSupported))
	}
	var list []piece
	for end := off + n; off < end; {
		list = list[:0]
		for off < end && len(list) < zeroPieces {
			s := h.pieceAt(off, end)
			list = append(list, s)
			off += s.len
		}
		err := wait.Each(list, d.cfg.Parallel, func(s piece) error {
			if err := d.abandoned(ctx, h, "zero"); err != nil {
				return err
			}
			return d.writePiece(ctx, s, sheep.Write{Zero: uint32(s.len), Allocate: true, Durable: opt.Durable})
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// abandoned returns an error if the client no longer waits for the request.
func (d *Disk) abandoned(ctx context.Context, h *head, op string) error {
	if caller := d.caller.Waiting(ctx); caller.Err() != nil {
		return h.fail(op, 0, context.Cause(caller))
	}
	return nil
}

// discard releases the objects [first, end) for a request that ends at byte to. The last
// object may reach beyond to. It fails with errGrown if the disk now does too.
func (d *Disk) discard(ctx context.Context, first, end, to uint64) error {
	if first >= end {
		return nil
	}
	op := d.op()
	defer d.done(op)
	owners := make([]sheep.VDIID, min(end-first, cachedSlots))
	for at, try := first, 1; at < end; {
		h := d.head.Load()
		if h == nil {
			return ErrClosed
		}
		if err := d.abandoned(ctx, h, "discard"); err != nil {
			return err
		}
		part := owners[:min(end-at, cachedSlots-at%cachedSlots)]
		err := h.owners(ctx, op, uint32(at), part)
		next := at
		if err == nil {
			next, err = h.skipHole(ctx, op, at+uint64(len(part)), end, part)
		}
		if err == nil {
			err = d.discardUsed(ctx, h, uint32(at), part, to, op)
		}
		if err == nil {
			at, try = next, 1
			continue
		}
		if next := d.prepareRetry(ctx, h, uint32(at), err); next != nil || try == maxAttempts {
			return h.fail("discard", h.object(uint32(at)), cmp.Or(next, err))
		}
		try++
	}
	return nil
}

// discardUsed releases the allocated objects from first on, in batches. It includes
// holes that another gateway may have filled.
func (d *Disk) discardUsed(ctx context.Context, h *head, first uint32, owners []sheep.VDIID, to uint64, op *diskOp) error {
	all := !h.holesAreCertain()
	for i := 0; i < len(owners); {
		n := 0
		for used := 0; i+n < len(owners) && used < discardBatch && (all || owners[i+n] != 0); n++ {
			if owners[i+n] != 0 {
				used++
			}
		}
		if n == 0 {
			i++
			continue
		}
		if err := d.abandoned(ctx, h, "discard"); err != nil {
			return err
		}
		if err := d.discardRun(ctx, h, first+uint32(i), uint32(n), to, op); err != nil {
			return err
		}
		i += n
	}
	return nil
}

// discardRun releases n objects with one write to the map. It checks the head before,
// because a host may let the discard hit a snapshot. It checks again afterwards, because
// a new head would still have the objects.
func (d *Disk) discardRun(ctx context.Context, h *head, first, n uint32, to uint64, op *diskOp) error {
	held := make([]*objectLock, n)
	for i := range held {
		held[i] = d.locks.lock(first + uint32(i))
	}
	defer func() {
		for i, l := range held {
			d.locks.unlock(first+uint32(i), l)
		}
	}()
	if err := h.checkHeader(ctx, op); err != nil {
		return err
	}
	if (uint64(first)+uint64(n))<<h.vdi.BlockShift > to {
		size, err := h.readSize(ctx, op)
		if err != nil {
			return err
		}
		if d.grow(size); size > to {
			return errGrown
		}
	}
	if h.vdi.Hyper {
		return h.enterTree(ctx, op, holes(first, n))
	}
	w := sheep.Write{Off: inode.SlotOffset(first), Zero: n * proto.MapEntrySize, Durable: true}
	if err := d.host.Write(ctx, h.ref(), &w); err != nil {
		return err
	}
	return h.checkHeader(ctx, op)
}
