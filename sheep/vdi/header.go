package vdi

import (
	"context"
	"encoding/binary"
	"fmt"

	"sheepdog/sheep"
	"sheepdog/sheep/inode"
	"sheepdog/sheep/proto"
)

const (
	maxName        = proto.LabelSize - 1 // bytes of a name or a tag
	maxVMStatePart = 1 << 20             // objects of one saved VM state
)

// mergeHeader writes what of data, a client's idea of the header of v's inode
// from offset off on, may be taken. Only the bytes that change are written.
func mergeHeader(ctx context.Context, below sheep.Objects, v sheep.VDI, ref sheep.Ref, off uint32, data []byte) error {
	if v.Deleted {
		return fmt.Errorf("write inode of deleted VDI %v: %w", v.ID, sheep.ErrNoVDI)
	}
	stored := make([]byte, len(data))
	if err := below.Read(ctx, ref, stored, off); err != nil {
		return err
	}
	merged := append([]byte(nil), stored...)
	shrinks, err := merge(merged, data, off, v)
	if err != nil {
		return err
	}
	from, to := difference(stored, merged)
	if from == to {
		if shrinks {
			return fmt.Errorf("%w: VDI %v cannot shrink", sheep.ErrInvalid, v.ID)
		}
		return nil
	}
	return below.Write(ctx, ref, &sheep.Write{Off: off + uint32(from), Data: merged[from:to], Durable: true})
}

// merge takes over into stored, which lies at off of an inode, the fields that
// clients own: the tag, what describes the saved VM state, the size if it grows,
// the next B-tree node, which of a hyper volume grows, and the unused bytes. It
// reports whether data has a smaller size, as the copy of a client has that missed
// a resize. Of a snapshot nothing is taken.
//
// The number of copies stays. C's dog writes a new one before it asks the cluster
// to alter it, and the cluster refuses that: the inode would tell of copies that
// nobody makes.
func merge(stored, data []byte, off uint32, v sheep.VDI) (shrinks bool, err error) {
	field := func(from, to uint32) (was, now []byte) {
		end := off + uint32(len(data))
		if from, to = max(from, off), min(to, end); from >= to {
			return nil, nil
		}
		return stored[from-off : to-off], data[from-off : to-off]
	}
	take := func(from, to uint32) {
		was, now := field(from, to)
		copy(was, now)
	}
	if was, now := field(inode.SizeField, inode.VMStateField); len(now) == 8 {
		size := binary.LittleEndian.Uint64(now)
		switch old := binary.LittleEndian.Uint64(was); {
		case size < old:
			shrinks = true
		case size > old && v.Snapshot:
			return false, fmt.Errorf("resize snapshot %v: %w", v.ID, sheep.ErrReadOnly)
		case size > old && size > inode.MaxSize(v.BlockShift, v.Hyper):
			return false, fmt.Errorf("%w: VDI %v cannot have %d bytes", sheep.ErrInvalid, v.ID, size)
		default:
			copy(was, now)
		}
	}
	if v.Snapshot { // of which a client may still think that it is the head
		return shrinks, nil
	}
	take(inode.TagField, inode.CreateField)
	take(inode.VMClockField, inode.SizeField)
	take(inode.VMStateField, inode.PolicyField)
	if was, now := field(inode.BTreeField, inode.UnusedField); !v.Hyper || len(now) == 4 && binary.LittleEndian.Uint32(now) > binary.LittleEndian.Uint32(was) {
		copy(was, now)
	}
	take(inode.UnusedField, proto.MapOffset)
	return shrinks, nil
}

// difference returns the shortest range outside of which a and b, of one length,
// are equal.
func difference(a, b []byte) (from, to int) {
	to = len(a)
	for from < to && a[from] == b[from] {
		from++
	}
	for to > from && a[to-1] == b[to-1] {
		to--
	}
	return from, to
}
