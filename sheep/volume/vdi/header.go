package vdi

import (
	"context"
	"encoding/binary"
	"fmt"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/inode"
)

const (
	maxName        = proto.LabelSize - 1 // bytes of a name or a tag
	maxVMStatePart = 1 << 20             // objects of one saved VM state
)

// mergeHeader merges data, a client's copy of the header from offset off on, into the
// inode of v. It writes only the bytes that change.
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

// merge copies the fields that clients own from data into stored; both lie at off. These
// are the tag, the saved VM's clock and size, the size, the B-tree counter and the
// unused bytes from the draft up to the profile. The size and the counter of a hyper volume only grow. A snapshot takes
// nothing. shrinks reports a smaller size, as from a client that has missed a resize.
//
// The number of copies stays. C's dog writes a new one before it asks the cluster to
// alter it, and the cluster refuses that request.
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
	if v.Snapshot { // the client may still take it for the head
		return shrinks, nil
	}
	take(inode.TagField, inode.CreateField)
	take(inode.VMClockField, inode.SizeField)
	take(inode.VMStateField, inode.PolicyField)
	if was, now := field(inode.BTreeField, inode.UnusedField); !v.Hyper || len(now) == 4 && binary.LittleEndian.Uint32(now) > binary.LittleEndian.Uint32(was) {
		copy(was, now)
	}
	take(proto.DraftOffset, proto.ProfileOffset)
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
