package blockdev

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"sheepdog/sheep"
	"sheepdog/sheep/volume/inode"
)

// Refresh reads the inode again, and so picks up a larger size, a new head and changes
// of the map. It fails with sheep.ErrNoVDI if the VDI has gone.
func (d *Disk) Refresh(ctx context.Context) error {
	_, err := d.refresh(ctx)
	return err
}

// refresh returns the head as well.
func (d *Disk) refresh(ctx context.Context) (*head, error) {
	op := d.op()
	defer d.done(op)
	for try := 1; ; try++ {
		h := d.head.Load()
		if h == nil {
			return nil, ErrClosed
		}
		h.cache.forgetAll()
		err := h.checkHeader(ctx, op)
		if err == nil {
			var size uint64
			if size, err = h.readSize(ctx, op); err == nil {
				d.grow(size)
				return h, nil
			}
		}
		if next := d.prepareRetry(ctx, h, 0, err); next != nil || try == maxAttempts {
			return nil, h.fail("refresh", 0, cmp.Or(next, err))
		}
	}
}

// readSize returns the size that the inode has.
func (h *head) readSize(ctx context.Context, op *diskOp) (uint64, error) {
	var b [8]byte
	if err := op.host.Read(ctx, h.ref(), b[:], inode.SizeField); err != nil {
		return 0, fmt.Errorf("read inode of VDI %v: %w", h.vdi.ID, err)
	}
	return min(binary.LittleEndian.Uint64(b[:]), h.maxSize()), nil
}

func (h *head) maxSize() uint64 { return inode.MaxSize(h.vdi.BlockShift, h.vdi.Hyper) }

// Resize makes the disk larger. A smaller size is refused with sheep.ErrInvalid. So is a
// size above inode.MaxSize. The new size is durable when Resize returns; other Disks see
// it at their next Refresh.
func (d *Disk) Resize(ctx context.Context, size uint64) error {
	if _, err := d.beginWrite("resize", 0, 0); err != nil {
		return err
	}
	for try := 1; ; try++ {
		h, err := d.refresh(ctx)
		if err != nil {
			return err
		}
		switch now := d.size.Load(); {
		case size == now:
			return nil
		case size < now:
			return h.fail("resize", 0, fmt.Errorf("%w: it cannot shrink from %d to %d bytes", sheep.ErrInvalid, now, size))
		case size > h.maxSize():
			return h.fail("resize", 0, fmt.Errorf("%w: %d bytes are more than %d", sheep.ErrInvalid, size, h.maxSize()))
		}
		// A concurrent snapshot may get the size while the new head does not. The next
		// attempt then resizes the new head.
		w := sheep.Write{Off: inode.SizeField, Data: binary.LittleEndian.AppendUint64(nil, size), Durable: true}
		failure := d.host.Write(ctx, h.ref(), &w)
		if failure != nil && (!errors.Is(failure, sheep.ErrReadOnly) || try == maxAttempts) {
			return h.fail("resize", 0, failure)
		}
		now, err := d.refresh(ctx)
		if err != nil || now == h && failure == nil || try == maxAttempts {
			return err
		}
	}
}
