package blockdev

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/inode"
)

// A piece is the part of a request that lies in one object.
type piece struct {
	index uint32 // of the object
	in    uint32 // offset in the object
	at    uint64 // offset in the request
	len   uint64
}

// pieceAt returns the first piece of the byte range [off, end).
func (h *head) pieceAt(off, end uint64) piece {
	in := off & (1<<h.vdi.BlockShift - 1)
	return piece{index: uint32(off >> h.vdi.BlockShift), in: uint32(in), len: min(1<<h.vdi.BlockShift-in, end-off)}
}

// single returns the only piece of a request, if it has only one.
func (h *head) single(off, n uint64) (piece, bool) {
	p := h.pieceAt(off, off+n)
	return p, p.len == n
}

func (h *head) pieces(off, n uint64) []piece {
	var list []piece
	for at := uint64(0); at < n; {
		p := h.pieceAt(off+at, off+n)
		p.at = at
		list = append(list, p)
		at += p.len
	}
	return list
}

// A diskOp is the scratch memory of one piece. It is pooled, so that requests allocate
// nothing.
type diskOp struct {
	host   Host // of the view that makes the request
	write  sheep.Write
	from   sheep.Ref
	owner  [1]sheep.VDIID
	slot   [proto.MapEntrySize]byte
	header [identitySize]byte
}

func (d *Disk) op() *diskOp {
	op, ok := d.ops.Get().(*diskOp)
	if !ok {
		op = new(diskOp)
	}
	op.host = d.host
	return op
}

func (d *Disk) done(op *diskOp) {
	op.write = sheep.Write{}
	d.ops.Put(op)
}

// prepareRetry follows a moved head, or drops a stale page of the map. It returns nil if
// another attempt may succeed, and otherwise the error for the user.
func (d *Disk) prepareRetry(ctx context.Context, h *head, index uint32, err error) error {
	switch {
	case errors.Is(err, errMoved), errors.Is(err, sheep.ErrReadOnly):
		if d.readOnly {
			return err
		}
		return d.follow(ctx, h)
	case errors.Is(err, sheep.ErrNoObject):
		h.cache.forget(index)
		return nil
	}
	return err
}

// readPiece fills p from the object of s.
func (d *Disk) readPiece(ctx context.Context, s piece, p []byte) error {
	if s.len == 0 {
		return nil
	}
	op := d.op()
	defer d.done(op)
	for try := 1; ; try++ {
		h := d.head.Load()
		if h == nil {
			return ErrClosed
		}
		id, err := d.readFrom(ctx, h, s, p, op)
		if err == nil {
			return nil
		}
		if next := d.prepareRetry(ctx, h, s.index, err); next != nil || try == maxAttempts {
			return h.fail("read", id, cmp.Or(next, err))
		}
	}
}

// readFrom makes one attempt to read. It returns the id of the object for error
// messages.
func (d *Disk) readFrom(ctx context.Context, h *head, s piece, p []byte, op *diskOp) (sheep.ObjectID, error) {
	owner, err := h.owner(ctx, op, s.index)
	if err != nil {
		return 0, err
	}
	if owner == 0 {
		clear(p)
		return 0, nil
	}
	id := sheep.DataObject(owner, s.index)
	return id, d.host.Read(ctx, h.vdi.Ref(id), p, s.in)
}

// writePiece carries out w at the place of s. It creates the object if necessary, but not
// for zeroes that may stay a hole.
//
// It tries an overwrite first, under the shared lock. A creation needs the exclusive lock,
// and reads the slot again because the lock was free in between.
func (d *Disk) writePiece(ctx context.Context, s piece, w sheep.Write) error {
	if s.len == 0 {
		return nil
	}
	op := d.op()
	defer d.done(op)
	w.Off = s.in
	for try := 1; ; {
		h := d.head.Load()
		if h == nil {
			return ErrClosed
		}
		op.write = w
		done, err := d.overwrite(ctx, h, s.index, op)
		if !done && err == nil {
			done, err = d.create(ctx, h, s, op)
			done = done && !w.Allocate // a new object is sparse
		}
		if done {
			return nil
		}
		if err == nil {
			continue // the object exists now
		}
		if next := d.prepareRetry(ctx, h, s.index, err); next != nil || try == maxAttempts {
			return h.fail("write", h.object(s.index), cmp.Or(next, err))
		}
		try++
	}
}

// overwrite does op.write in place. done is false, without an error, if the object must
// be created first.
func (d *Disk) overwrite(ctx context.Context, h *head, index uint32, op *diskOp) (done bool, err error) {
	l := d.locks.rlock(index)
	defer d.locks.runlock(index, l)
	owner, err := h.owner(ctx, op, index)
	switch {
	case err != nil:
		return false, err
	case owner == 0 && op.write.Zero != 0 && !op.write.Allocate && h.holesAreCertain():
		return true, nil
	case owner != h.vdi.ID:
		return false, nil
	}
	if err := d.host.Write(ctx, h.vdi.Ref(h.object(index)), &op.write); err != nil {
		return false, err
	}
	return true, nil
}

// create creates the object with op.write and enters it into the map. An object that is
// shared with a parent is copied. If another client was first, the owner of the VDI
// turns the creation into a write. If this Disk was first, done is false.
func (d *Disk) create(ctx context.Context, h *head, s piece, op *diskOp) (done bool, err error) {
	l := d.locks.lock(s.index)
	defer d.locks.unlock(s.index, l)
	owner, err := h.owner(ctx, op, s.index)
	if err != nil || owner == h.vdi.ID {
		return false, err
	}
	if owner == 0 && op.write.Allocate {
		op.write = sheep.Write{} // the owner creates no object for zeroes
	}
	op.write.Create, op.write.Enter, op.write.Allocate = true, true, false
	if owner != 0 && s.len < 1<<h.vdi.BlockShift {
		op.from = h.vdi.Ref(sheep.DataObject(owner, s.index))
		op.write.From = &op.from
	}
	if err := d.host.Write(ctx, h.vdi.Ref(h.object(s.index)), &op.write); err != nil {
		h.cache.forget(s.index) // the sheep may have entered the object anyway
		return false, err
	}
	if h.local {
		return true, nil
	}
	if err := h.enter(ctx, op, s.index); err != nil {
		if errors.Is(err, sheep.ErrReadOnly) || errors.Is(err, sheep.ErrNoVDI) {
			h.removeOrphan(ctx, op, s.index)
		}
		return false, err
	}
	return true, nil
}

// enter writes the slot of a new object. A sheep of C needs that. Ours has written the
// slot already, and the write only updates the cached map.
func (h *head) enter(ctx context.Context, op *diskOp, index uint32) error {
	if h.vdi.Hyper {
		return h.enterTree(ctx, op, []proto.BTreeEntry{{Index: index, VDI: h.vdi.ID}})
	}
	return op.host.Write(ctx, h.ref(), &sheep.Write{
		Off: inode.SlotOffset(index), Data: binary.LittleEndian.AppendUint32(nil, uint32(h.vdi.ID)),
		Durable: true,
	})
}

// removeOrphan removes a new object whose slot was refused because the head was frozen or
// deleted. It keeps an object that the map names after all. If it fails, the object
// leaks.
func (h *head) removeOrphan(ctx context.Context, op *diskOp, index uint32) {
	var err error
	if h.vdi.Hyper {
		err = inode.NewTree(op.host, h.vdi).Owners(ctx, index, op.owner[:])
	} else if err = op.host.Read(ctx, h.ref(), op.slot[:], inode.SlotOffset(index)); err == nil {
		op.owner[0] = inode.OwnerAt(op.slot[:], 0)
	}
	if err == nil && op.owner[0] != h.vdi.ID {
		_ = op.host.Remove(ctx, h.vdi.Ref(h.object(index)))
	}
}
