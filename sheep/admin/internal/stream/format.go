package stream

import (
	"bytes"
	"encoding/binary"
	"fmt"

	"sheepdog/sheep"
)

// A backup is what changed between two snapshots of a VDI, as C's dog writes it: a
// header, a record for each data object that differs, ascending by index, and an end
// marker. Integers are little-endian.
//
//	offset  size  field of the header
//	     0     4  version
//	     4     4  magic
const (
	backupHeaderSize = 8
	backupVersion    = 1
	backupMagic      = 0x11921192
)

// backupSector is the alignment of the offsets and lengths of records, in bytes.
const backupSector = 512

// backupEnd is the index of the end marker, a record without data.
const backupEnd = 0xffffffff

// A backupRecord says which bytes of a data object follow it.
//
//	offset  size  field
//	     0     4  index of the object
//	     4     4  offset in the object
//	     8     4  length
//	    12     4  reserved, zero
type backupRecord struct {
	index uint32
	off   uint32
	len   uint32
}

const backupRecordSize = 16

func appendBackupHeader(b []byte) []byte {
	b = binary.LittleEndian.AppendUint32(b, backupVersion)
	return binary.LittleEndian.AppendUint32(b, backupMagic)
}

// checkBackupHeader verifies the magic and the version. b has backupHeaderSize bytes.
func checkBackupHeader(b []byte) error {
	switch version := binary.LittleEndian.Uint32(b); {
	case binary.LittleEndian.Uint32(b[4:]) != backupMagic:
		return fmt.Errorf("the input is no backup of a VDI")
	case version != backupVersion:
		return fmt.Errorf("the backup has the unknown version %d", version)
	}
	return nil
}

func (r backupRecord) append(b []byte) []byte {
	b = binary.LittleEndian.AppendUint32(b, r.index)
	b = binary.LittleEndian.AppendUint32(b, r.off)
	b = binary.LittleEndian.AppendUint32(b, r.len)
	return binary.LittleEndian.AppendUint32(b, 0)
}

// decodeBackupRecord decodes the record or end marker in b. The target VDI has the
// given number of objects, each of 2^shift bytes.
//
// A backup of C's has no checksum, so the decoder checks all that it can: a record must be
// aligned, lie within its object, and have an index of at least next. An index beyond
// the VDI is errBackupLarger.
func decodeBackupRecord(b []byte, next uint64, objects int, shift uint8) (backupRecord, error) {
	le := binary.LittleEndian
	r := backupRecord{index: le.Uint32(b), off: le.Uint32(b[4:]), len: le.Uint32(b[8:])}
	switch {
	case le.Uint32(b[12:]) != 0,
		r.index == backupEnd && (r.off != 0 || r.len != 0):
		return r, fmt.Errorf("the backup is damaged")
	case r.index == backupEnd:
		return r, nil
	case uint64(r.index) < next,
		r.len == 0, r.off%backupSector != 0, r.len%backupSector != 0,
		uint64(r.off)+uint64(r.len) > 1<<shift:
		return r, fmt.Errorf("the backup is damaged at object %d", r.index)
	case uint64(r.index) >= uint64(objects):
		return r, errBackupLarger
	}
	return r, nil
}

// errBackupLarger means that a backup has data beyond the end of the VDI.
var errBackupLarger = fmt.Errorf("the backup is of a larger VDI")

// differing returns the smallest range of whole sectors that covers all differences
// between a and b. Both have the same length, a multiple of backupSector.
func differing(a, b []byte) (from, to int) {
	for to = len(a); from < to && bytes.Equal(a[from:from+backupSector], b[from:from+backupSector]); {
		from += backupSector
	}
	for from < to && bytes.Equal(a[to-backupSector:to], b[to-backupSector:to]) {
		to -= backupSector
	}
	return from, to
}

// A trailer follows the end marker of our backups, where C's dog stops reading. It tells the
// base snapshot, and has a checksum of the whole stream.
//
//	offset  size  field
//	     0     4  magic
//	     4     4  block size shift
//	     8     8  id of the disk
//	    16     8  origin of the base
//	    24     8  origin of the result
//	    32     4  number of the base
//	    36   136  17 samples of the base: index of an object, CRC-32 of its first 4 MiB
//	   172     4  CRC-32 of the stream up to here
type trailer struct {
	Magic    [4]byte
	Shift    uint32
	Disk     sheep.DiskID
	From, To uint64
	Base     sheep.VDIID
	Samples  [1 + 2*samplesOfAKind]struct{ Index, Sum uint32 }
}

const trailerMagic = "ShgT"

// samplesOfAKind is how many changed objects a trailer has as samples, and how many allocated
// ones. The first object of the disk is always a sample.
const samplesOfAKind = 8
