package vdi

import (
	"encoding/binary"

	"sheepdog/sheep/inode"
	"sheepdog/sheep/proto"
)

// grefOffset returns the offset in an inode of the reference of slot i.
func grefOffset(i uint32) uint32 { return proto.GRefOffset + i*proto.GRefSize }

// released is the bit in a generation that marks a reference whose release has begun.
// Only deletion sets it.
const released = 1 << 31

// A gref is the reference of a slot. generation counts the copies between the original map
// and this one; it has nothing to do with a sheep.Generation. count says how often the
// slot was copied.
type gref struct {
	generation uint32
	count      uint32
}

func (g gref) released() bool { return g.generation&released != 0 }

func grefAt(b []byte, i int) gref {
	return gref{
		generation: binary.LittleEndian.Uint32(b[i*proto.GRefSize:]),
		count:      binary.LittleEndian.Uint32(b[i*proto.GRefSize+4:]),
	}
}

func putGref(b []byte, i int, g gref) {
	binary.LittleEndian.PutUint32(b[i*proto.GRefSize:], g.generation)
	binary.LittleEndian.PutUint32(b[i*proto.GRefSize+4:], g.count)
}

// runs calls fn for the runs of 4 KiB pieces of b that are not all zero. Writing only
// these keeps an inode's file sparse.
func runs(b []byte, fn func(from, to int) error) error {
	const piece = 4096
	start := -1
	for i := 0; i < len(b); i += piece {
		switch zero := inode.IsZero(b[i:min(i+piece, len(b))]); {
		case !zero && start < 0:
			start = i
		case zero && start >= 0:
			if err := fn(start, i); err != nil {
				return err
			}
			start = -1
		}
	}
	if start < 0 {
		return nil
	}
	return fn(start, len(b))
}
