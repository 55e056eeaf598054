// Package inode reads the metadata of a VDI: its header, and its map of data objects.
//
// Slot i of the map names the VDI that owns data object i, or is 0 for a hole. A plain
// VDI keeps its slots in an array behind the header. A hyper volume keeps them in a
// B-tree of two levels, which this package also updates. The layouts are those of C
// Sheepdog.
//
// The package holds no state and takes no locks. It never reads a whole map at once.
// Package vdi decides who may change an inode.
package inode

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
)

// PageSlots is how many slots of a map are read at once, so that no map is ever
// in memory as a whole.
const PageSlots = 32 << 10

// Offsets of the header fields that are read or written alone. proto.InodeHeader has
// the whole layout.
const (
	NameField     = 0
	TagField      = 256
	CreateField   = 512
	SnapTimeField = 520
	VMClockField  = 528
	SizeField     = 536
	VMStateField  = 544
	PolicyField   = 552
	SnapIDField   = 556
	BTreeField    = 568
	UnusedField   = 572
)

// maxHyperSize is C Sheepdog's limit for a hyper volume: 16 PiB.
const maxHyperSize = 1 << 54

// MaxSize returns the largest size of a VDI in bytes.
func MaxSize(blockShift uint8, hyper bool) uint64 {
	if hyper {
		return min(maxHyperSize, uint64(1)<<32<<blockShift)
	}
	return proto.MaxMapEntries << blockShift
}

// A Reader reads objects. Every link of the chain does.
type Reader interface {
	Read(ctx context.Context, ref sheep.Ref, p []byte, off uint32) error
}

// ReadHeader reads the header of the inode of v.
func ReadHeader(ctx context.Context, from Reader, v sheep.VDI) (proto.InodeHeader, error) {
	buf := make([]byte, proto.InodeHeaderSize)
	if err := from.Read(ctx, v.Ref(sheep.InodeObject(v.ID)), buf, 0); err != nil {
		return proto.InodeHeader{}, fmt.Errorf("read inode of VDI %v: %w", v.ID, err)
	}
	return proto.DecodeInodeHeader(buf)
}

// A MapPage is a run of encoded slots. ReadMap reuses its memory for the next page.
type MapPage struct {
	First uint32 // index of the first slot
	Slots []byte
}

// Len returns the number of slots.
func (p MapPage) Len() int { return len(p.Slots) / proto.MapEntrySize }

// Owner returns the VDI that owns data object First+i, or 0.
func (p MapPage) Owner(i int) sheep.VDIID { return OwnerAt(p.Slots, i) }

// OwnerAt decodes the i'th of slots: the VDI that owns the data object, or 0 for a hole.
func OwnerAt(slots []byte, i int) sheep.VDIID {
	return sheep.VDIID(binary.LittleEndian.Uint32(slots[i*proto.MapEntrySize:]))
}

// ReadMap reads the slots [from, to) of a plain VDI. It calls fn in order for each page
// that has a used slot, and stops at the first error.
func ReadMap(ctx context.Context, r Reader, v sheep.VDI, from, to uint32, fn func(MapPage) error) error {
	ref := v.Ref(sheep.InodeObject(v.ID))
	buf := make([]byte, PageSlots*proto.MapEntrySize)
	for to = min(to, proto.MaxMapEntries); from < to; {
		n := min(to-from, PageSlots)
		page := MapPage{First: from, Slots: buf[:n*proto.MapEntrySize]}
		if err := r.Read(ctx, ref, page.Slots, SlotOffset(from)); err != nil {
			return fmt.Errorf("read map of VDI %v: %w", v.ID, err)
		}
		if !IsZero(page.Slots) {
			if err := fn(page); err != nil {
				return err
			}
		}
		from += n
	}
	return nil
}

// SlotOffset returns the offset in an inode of slot i.
func SlotOffset(i uint32) uint32 { return proto.MapOffset + i*proto.MapEntrySize }

// IsZero reports whether all bytes of b are zero. It compares b with itself shifted by
// one byte, which is faster than a loop.
func IsZero(b []byte) bool {
	return len(b) == 0 || b[0] == 0 && bytes.Equal(b[1:], b[:len(b)-1])
}

// Write writes p into the inode of v, durably.
func Write(ctx context.Context, to sheep.Objects, v sheep.VDI, off uint32, p []byte) error {
	err := to.Write(ctx, v.Ref(sheep.InodeObject(v.ID)), &sheep.Write{Off: off, Data: p, Durable: true})
	if err != nil {
		return fmt.Errorf("write inode of VDI %v: %w", v.ID, err)
	}
	return nil
}
