package catalog

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"

	"sheepdog/sheep"
)

// The log is its magic followed by records. The last record of an object counts. Integers
// are little-endian.
//
//	offset  size  field
//	     0     4  CRC-32C of the bytes from 4 on
//	     4     8  object
//	    12     4  disk
//	    16     4  epoch
//	    20     2  part
//	    22     2  flags in the lowest two bits; above them the space, which the previous release ignores
const (
	magic      = "SHEEPCT1"
	recordSize = 24

	flagWithdrawn = 1 // the object has no file
	flagBarrier   = 2 // no crash can have torn an earlier record
	flagBits      = 2
)

// slack is how many bytes the log may have beyond twice its least size.
const slack = 64 << 10

var (
	le         = binary.LittleEndian
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
)

// TakeLog returns the bytes that bring the log up to date, and their offset. If the offset
// is 0, they replace the log atomically. The caller makes them durable before the next call.
func (c *Catalog) TakeLog() (b []byte, off int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	b, c.pending = c.pending, nil
	if c.rewrite || c.logged > 2*recordSize*len(c.entries)+slack {
		b, c.logged, c.rewrite = []byte(magic), 0, false
		for id, e := range c.entries {
			b = appendRecord(b, id, e, true)
		}
	}
	c.logged += len(b)
	return b, int64(c.logged - len(b))
}

func appendRecord(b []byte, id sheep.ObjectID, e Entry, barrier bool) []byte {
	flags := e.space << flagBits
	if e.withdrawn {
		flags |= flagWithdrawn
	}
	if barrier {
		flags |= flagBarrier
	}
	start := len(b)
	b = le.AppendUint32(b, 0)
	b = le.AppendUint64(b, uint64(id))
	b = le.AppendUint32(b, e.Disk)
	b = le.AppendUint32(b, uint32(e.Epoch))
	b = le.AppendUint16(b, e.Part)
	b = le.AppendUint16(b, flags)
	le.PutUint32(b[start:], crc32.Checksum(b[start+4:], castagnoli))
	return b
}

// Decode returns the entries of a log. It ignores a torn tail, and fails for damage before
// the tail.
func Decode(log []byte) (map[sheep.ObjectID]Entry, error) {
	if !bytes.HasPrefix(log, []byte(magic)) {
		return nil, errors.New("unknown format")
	}
	entries := make(map[sheep.ObjectID]Entry)
	torn := 0 // the offset of the first broken record
	for off := len(magic); off+recordSize <= len(log); off += recordSize {
		b := log[off : off+recordSize]
		switch id, flags := sheep.ObjectID(le.Uint64(b[4:])), le.Uint16(b[22:]); {
		case le.Uint32(b) != crc32.Checksum(b[4:], castagnoli):
			torn = cmp.Or(torn, off)
		case torn != 0 && flags&flagBarrier != 0:
			return nil, fmt.Errorf("damage at offset %d", torn)
		case torn != 0:
		case flags&flagWithdrawn != 0:
			delete(entries, id)
		default:
			entries[id] = Entry{Disk: le.Uint32(b[12:]), Epoch: sheep.Epoch(le.Uint32(b[16:])), Part: le.Uint16(b[20:]), space: flags >> flagBits}
		}
	}
	return entries, nil
}
