package vdi

import (
	"encoding/binary"

	"sheepdog/sheep/base/wait"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/inode"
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

// runWidth is how many runs are written at a time. They share the journal's syncs.
const runWidth = 64

// runs calls fn concurrently for the runs of 4 KiB pieces of b that are not all zero.
// Writing only these keeps an inode's file sparse. A run includes short gaps, which cost
// less than another request.
func runs(b []byte, fn func(from, to int) error) error {
	const piece, maxGap = 4 << 10, 12 << 10
	type span struct{ from, to int }
	var all []span
	for from := 0; from < len(b); from += piece {
		switch to, n := min(from+piece, len(b)), len(all); {
		case inode.IsZero(b[from:to]):
		case n > 0 && from-all[n-1].to <= maxGap:
			all[n-1].to = to
		default:
			all = append(all, span{from, to})
		}
	}
	return wait.Each(all, runWidth, func(s span) error { return fn(s.from, s.to) })
}
