package scrub

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
)

// The state of a Scrubber outlives restarts. Integers are little-endian.
//
//	offset  size  field
//	     0     8  magic
//	     8     4  CRC-32C of the bytes from 12 on
//	    12     4  zero
//	    16     8  creation time of the cluster that it is about
//	    24     8  since when this node scrubs: seconds since 1970
//	    32     8  the object from which the pass that runs goes on
//	    40    56  the last pass that came to its end
//	    96    56  the pass that runs
//	   152        eight bytes for each object whose copies still differ
const (
	stateMagic = "SHEEPSCB"
	stateHead  = 152
)

// state is what a Scrubber needs to resume after a restart.
type state struct {
	ctime  uint64
	since  uint64
	cursor sheep.ObjectID
	last   report.ScrubPass
	now    report.ScrubPass // the running pass, or zero
	left   []sheep.ObjectID
}

// numbers returns the fields from offset 16 up to the list, in their order.
func (s *state) numbers() []*uint64 {
	all := []*uint64{&s.ctime, &s.since, (*uint64)(&s.cursor)}
	for _, p := range []*report.ScrubPass{&s.last, &s.now} {
		all = append(all, &p.Began, &p.Ended, &p.Objects, &p.Compared, &p.Differing, &p.Repaired, &p.Bytes)
	}
	return all
}

func (s *state) append(b []byte) []byte {
	le := binary.LittleEndian
	start := len(b)
	b = append(b, stateMagic...)
	b = append(b, make([]byte, 8)...)
	for _, n := range s.numbers() {
		b = le.AppendUint64(b, *n)
	}
	b = proto.AppendObjectIDs(b, s.left)
	le.PutUint32(b[start+8:], stateSum(b[start:]))
	return b
}

func stateSum(b []byte) uint32 {
	return crc32.Checksum(b[12:], crc32.MakeTable(crc32.Castagnoli))
}

// decodeState returns proto.ErrMalformed unless b is a whole, undamaged state.
func decodeState(b []byte) (s state, err error) {
	le := binary.LittleEndian
	if len(b) < stateHead || string(b[:8]) != stateMagic || le.Uint32(b[8:]) != stateSum(b) || le.Uint32(b[12:]) != 0 {
		return s, fmt.Errorf("%w: state of the scrub, of %d bytes", proto.ErrMalformed, len(b))
	}
	for i, n := range s.numbers() {
		*n = le.Uint64(b[16+8*i:])
	}
	s.left, err = proto.DecodeObjectIDs(b[stateHead:])
	return s, err
}

// running reports whether a pass is under way.
func (s *state) running() bool { return s.now.Began != 0 }
