package world

import (
	"bytes"
	"encoding/binary"
	"fmt"

	"sheepdog/tests/sim/model"
)

// A cell is one sector of a disk, because no drive tears a sector. The clients look only at
// the cells, but a request covers all bytes from its first cell to its last.
const (
	sectorSize  = 512
	objectShift = 20
	objects     = 3
	perObject   = len(cellOffsets)
	cells       = objects * perObject
)

// cellOffsets are the places of the cells in each object. The first two make a whole page,
// and a write that reaches the last one is too large for the journal.
var cellOffsets = [...]int{0, 4096 - sectorSize, 4096, 68 << 10}

// A span is a row of n cells within one object.
type span struct{ first, n int }

func randomSpan(d dice) span {
	s := pick(d, span{0, 2}, span{0, 2}, span{0, 2}, span{0, 1}, span{1, 2}, span{2, 1}, span{3, 1}, span{0, 3}, span{0, 3}, span{0, 4})
	return span{d.IntN(objects)*perObject + s.first, s.n}
}

func wholeObject(i int) span { return span{i * perObject, perObject} }

func (s span) overlaps(o span) bool { return s.first < o.first+o.n && o.first < s.first+s.n }

func offsetOf(cell int) int { return cell/perObject<<objectShift + cellOffsets[cell%perObject] }

func (s span) offset() int64 { return int64(offsetOf(s.first)) }
func (s span) length() int   { return offsetOf(s.first+s.n-1) + sectorSize - offsetOf(s.first) }

// sector returns the bytes of the i-th cell of s in p, which has all bytes of s.
func (s span) sector(p []byte, i int) []byte {
	return p[offsetOf(s.first+i)-offsetOf(s.first):][:sectorSize]
}

// encode returns the bytes of s with value in each cell.
func (s span) encode(value model.Value) []byte {
	p := make([]byte, s.length())
	for i := range s.n {
		copy(s.sector(p, i), bytes.Repeat(binary.LittleEndian.AppendUint64(nil, uint64(value)), sectorSize/8))
	}
	return p
}

// decode returns the values of the cells in p, or an error if a sector is no cell.
func (s span) decode(p []byte) ([]model.Value, error) {
	values := make([]model.Value, s.n)
	for i := range values {
		sector := s.sector(p, i)
		if !bytes.Equal(sector[8:], sector[:sectorSize-8]) {
			return nil, fmt.Errorf("cell %d holds garbage: %x", s.first+i, sector)
		}
		values[i] = model.Value(binary.LittleEndian.Uint64(sector))
	}
	return values, nil
}

func (s span) String() string {
	if s.n == 1 {
		return fmt.Sprintf("cell %d", s.first)
	}
	return fmt.Sprintf("cells %d-%d", s.first, s.first+s.n-1)
}
