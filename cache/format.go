package cache

import (
	"encoding/binary"
	"errors"
	"hash/crc32"

	"sheepdog/sheep"
)

// The files of a cache have 16 hexadecimal digits and one of these suffixes. The cache
// leaves other files alone.
const (
	writesSuffix     = ".writes" // a segment of headers, each followed by its data
	pullsSuffix      = ".pulls"  // a segment of bare data, which only the index can interpret
	checkpointSuffix = ".checkpoint"
)

// formatVersion is the version of a checkpoint and of the records of its ticket.
const formatVersion = 1

var (
	le         = binary.LittleEndian
	castagnoli = crc32.MakeTable(crc32.Castagnoli)

	errChecksum = errors.New("wrong checksum")
)

func checksum(p []byte) uint32 { return crc32.Checksum(p, castagnoli) }

// seal appends the checksum of b[from:].
func seal(b []byte, from int) []byte { return le.AppendUint32(b, checksum(b[from:])) }

// sealed reports whether b ends with the checksum of its other bytes.
func sealed(b []byte) bool { return checksum(b[:len(b)-4]) == le.Uint32(b[len(b)-4:]) }

// A header precedes the data of a write. Integers are little-endian, checksums CRC-32C.
//
//	offset  size  field
//	     0     8  ticket
//	     8     8  number of the write
//	    16     8  object
//	    24     4  offset of the first byte in the object
//	    28     4  offset after the last byte
//	    32     4  distance to the next header
//	    36     4  checksum of the bytes before
//	    40    4n  checksum of each block of the data
type header struct {
	ticket sheep.Ticket
	id     sheep.ObjectID
	size   uint32
}

const fixedHeaderSize = 40

// headerSize returns the length of the header for n bytes of data.
func headerSize(n int) int { return fixedHeaderSize + 4*blocks(n) }

func blocks(n int) int { return (n + blockSize - 1) / blockSize }

func (h header) append(b []byte, r *record) []byte {
	start := len(b)
	b = le.AppendUint64(b, uint64(h.ticket))
	b = le.AppendUint64(b, r.seq)
	b = le.AppendUint64(b, uint64(h.id))
	b = le.AppendUint32(b, r.from)
	b = le.AppendUint32(b, r.to)
	b = le.AppendUint32(b, h.size)
	return append(seal(b, start), r.sums...)
}

// decodeHeader decodes the fixed part of a header. The record has no checksums yet.
func decodeHeader(b []byte) (h header, r *record, ok bool) {
	if len(b) != fixedHeaderSize || !sealed(b) {
		return header{}, nil, false
	}
	h = header{ticket: sheep.Ticket(le.Uint64(b)), id: sheep.ObjectID(le.Uint64(b[16:])), size: le.Uint32(b[32:])}
	r = &record{seq: le.Uint64(b[8:]), from: le.Uint32(b[24:]), to: le.Uint32(b[28:])}
	return h, r, r.from < r.to && headerSize(r.len())+r.len() <= int(h.size)
}

// A checkpoint says which writes of a ticket a replay needs.
//
//	offset  size  field
//	     0     4  formatVersion
//	     4     4  VDI
//	     8     8  ticket
//	    16     8  durable: the replay begins after this write
//	    24     8  pushing: the cluster may have writes up to this one
//	    32     8  hash of Config.Boot
//	    40     4  checksum of the bytes before
type checkpoint struct {
	vdi              sheep.VDIID
	ticket           sheep.Ticket
	durable, pushing uint64
	boot             uint64
}

const checkpointSize = 44

func (cp checkpoint) append(b []byte) []byte {
	start := len(b)
	b = le.AppendUint32(b, formatVersion)
	b = le.AppendUint32(b, uint32(cp.vdi))
	b = le.AppendUint64(b, uint64(cp.ticket))
	b = le.AppendUint64(b, cp.durable)
	b = le.AppendUint64(b, cp.pushing)
	b = le.AppendUint64(b, cp.boot)
	return seal(b, start)
}

func decodeCheckpoint(b []byte) (checkpoint, bool) {
	if len(b) != checkpointSize || !sealed(b) || le.Uint32(b) != formatVersion {
		return checkpoint{}, false
	}
	return checkpoint{
		vdi: sheep.VDIID(le.Uint32(b[4:])), ticket: sheep.Ticket(le.Uint64(b[8:])),
		durable: le.Uint64(b[16:]), pushing: le.Uint64(b[24:]), boot: le.Uint64(b[32:]),
	}, true
}
