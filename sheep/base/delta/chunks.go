// Package delta finds the blocks in which two copies of an object differ.
//
// It has two means. A History says from memory which spots a node has written, so that nobody
// reads the others. Digests then compare the blocks of the suspect spots by content. A node that
// has no history suspects all chunks. So a lost history costs reads, and never a wrong result.
//
// The package does no I/O of its own and has no lock.
package delta

import (
	"iter"
	"math"
	"math/bits"
)

// Chunks is a set of the 64 equal parts of a file. Bit i stands for the i-th part.
type Chunks uint64

// All is the whole file.
const All Chunks = math.MaxUint64

// A Range is the bytes of a file from Off up to End.
type Range struct{ Off, End uint32 }

// ChunksOf returns the chunks that n bytes at off touch, in a file of size bytes.
func ChunksOf(size, off, n uint32) Chunks {
	if n == 0 {
		return 0
	}
	first, last := off/chunkSize(size), (off+n-1)/chunkSize(size)
	return 2<<last - 1<<first
}

func chunkSize(size uint32) uint32 { return (size-1)/64 + 1 }

// A file has the smallest block size, a power of two, that gives at most maxBlocks blocks.
const (
	minBlock  = 4 << 10
	maxBlocks = 4096
)

func blockSize(size uint32) uint32 { return max(minBlock, uint32(1)<<bits.Len32((size-1)/maxBlocks)) }

// blocks yields the blocks that c touches in a file of size bytes, in order.
func (c Chunks) blocks(size uint32) iter.Seq[Range] {
	return func(yield func(Range) bool) {
		for _, r := range c.Ranges(size) {
			for n := blockSize(size); r.Off < r.End; r.Off += n {
				if n = min(n, r.End-r.Off); !yield(Range{r.Off, r.Off + n}) {
					return
				}
			}
		}
	}
}

// Ranges returns the blocks that c touches in a file of size bytes, in order. Adjacent blocks
// form one range.
func (c Chunks) Ranges(size uint32) (ranges []Range) {
	chunk, within := uint64(chunkSize(size)), uint64(blockSize(size)-1)
	for ; c != 0; c &= c - 1 {
		if off := uint64(bits.TrailingZeros64(uint64(c))) * chunk; off < uint64(size) {
			ranges = extend(ranges, Range{uint32(off &^ within), uint32(min((off+chunk+within)&^within, uint64(size)))})
		}
	}
	return ranges
}

// extend appends r, or joins it to the last range if the two touch. r does not end before that range.
func extend(ranges []Range, r Range) []Range {
	if last := len(ranges) - 1; last >= 0 && ranges[last].End >= r.Off {
		ranges[last].End = r.End
		return ranges
	}
	return append(ranges, r)
}
