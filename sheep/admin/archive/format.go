package archive

import (
	"crypto/sha1"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"hash"
	"io"
	"maps"
	"slices"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/archive/storage"
	"sheepdog/sheep/rpc/proto"
)

// A Format says how an archive names and encodes its blobs.
type Format uint32

// The formats are the versions in the log: never renumber.
const (
	SHA1      Format = 1 // C Sheepdog's
	rawSHA256 Format = 2 // also protects the log by a checksum; no new archive gets it
	SHA256    Format = 3 // also has larger slices, and each blob is a Zstandard frame
)

func (f Format) compressed() bool { return f == SHA256 }

// sliceSize returns the size of a slice in bytes. Only the last slice of an inode is
// shorter. Large slices compress better, and cost a bucket fewer requests.
func (f Format) sliceSize() uint32 {
	if f.compressed() {
		return 1 << 20
	}
	return 128 << 10
}

// A digest holds the raw bytes of a hash. It covers a blob before compression.
type digest string

func (f Format) hash() hash.Hash {
	if f == SHA1 {
		return sha1.New()
	}
	return sha256.New()
}

func (f Format) sum(b []byte) digest {
	h := f.hash()
	h.Write(b)
	return digest(h.Sum(nil))
}

func (f Format) digestSize() int {
	if f == SHA1 {
		return sha1.Size
	}
	return sha256.Size
}

// A Layout is the redundancy and the object size of a VDI, as inodes encode them.
type Layout struct{ Copies, CopyPolicy, BlockShift uint8 }

func decodeLayout(b []byte) Layout { return Layout{b[0], b[1], b[2]} }

func (l Layout) append(b []byte) []byte { return append(b, l.Copies, l.CopyPolicy, l.BlockShift) }

func layoutOf(h *proto.InodeHeader) Layout { return Layout{h.Copies, h.CopyPolicy, h.BlockShift} }

// A Save is one record of the log. Integers are little-endian; n is the size of a digest.
//
//	offset  size  field
//	     0     4  index, from 1
//	     4   256  tag
//	   260     4  1 for a backup, else 0; padding with SHA1
//	   264     8  time in seconds since 1970
//	   272     n  digest of the trunk
//	 272+n     4  nanoseconds of the time for a backup, else padding
type Save struct {
	Index  uint32
	Tag    string
	Time   time.Time // of the save; orders the backups of a name, and is near that of the snapshot
	trunk  digest
	backup bool
}

// A saveLog is the content of the log.
//
//	offset  size  field
//	     0     4  magic
//	     4     4  format
//	     8     3  default layout of the cluster
//	    11    21  reserved
//	    32        the saves, as they were added
//	          32  not with SHA1: digest of all preceding bytes
type saveLog struct {
	format   Format
	defaults Layout
	saves    []Save
}

const (
	logMagic      = 0xfee1c001
	logHeaderSize = 32
	saveSize      = 276 // without the digest
	entrySize     = 12  // without the digest
)

func decodeLog(b []byte) (saveLog, error) {
	le := binary.LittleEndian
	if len(b) < logHeaderSize || le.Uint32(b) != logMagic {
		return saveLog{}, fmt.Errorf("%w: %s has no header", ErrDamaged, storage.LogName)
	}
	l := saveLog{format: Format(le.Uint32(b[4:])), defaults: decodeLayout(b[8:])}
	n, end := l.format.digestSize(), len(b)
	switch l.format {
	case SHA1:
	case rawSHA256, SHA256:
		if end -= n; end < logHeaderSize || l.format.sum(b[:end]) != digest(b[end:]) {
			return saveLog{}, fmt.Errorf("%w: %s has a wrong checksum", ErrDamaged, storage.LogName)
		}
	default:
		return saveLog{}, fmt.Errorf("%s has the unknown format %d", storage.LogName, l.format)
	}
	for r := range slices.Chunk(b[logHeaderSize:end], saveSize+n) {
		if len(r) < saveSize+n {
			break // C's dog appends in place, so its crash may tear the last record
		}
		s := Save{
			Index: le.Uint32(r), Tag: proto.Text(r[4:259]), Time: time.Unix(int64(le.Uint64(r[264:])), 0), trunk: digest(r[272:][:n]),
			backup: l.format != SHA1 && le.Uint32(r[260:]) == 1,
		}
		if s.backup {
			s.Time = time.Unix(s.Time.Unix(), int64(le.Uint32(r[272+n:])))
		}
		l.saves = append(l.saves, s)
	}
	return l, nil
}

func (l saveLog) encode() []byte {
	le := binary.LittleEndian
	b := le.AppendUint32(nil, logMagic)
	b = le.AppendUint32(b, uint32(l.format))
	b = append(l.defaults.append(b), make([]byte, 21)...)
	for _, s := range l.saves {
		tag := proto.Label(s.Tag)
		b = le.AppendUint32(b, s.Index)
		var kind, nanoseconds uint32
		if s.backup {
			kind, nanoseconds = 1, uint32(s.Time.Nanosecond())
		}
		b = le.AppendUint32(append(b, tag[:]...), kind)
		b = le.AppendUint64(b, uint64(s.Time.Unix()))
		b = le.AppendUint32(append(b, s.trunk...), nanoseconds)
	}
	if l.format != SHA1 {
		b = append(b, l.format.sum(b)...)
	}
	return b
}

// A trunk lists the objects of one save. Its blob has the entries by ascending id.
//
//	offset  size  field
//	     0     8  object id
//	     8     3  layout of its VDI
//	    11     1  reserved
//	    12     n  digest of its slice list
type trunk map[sheep.ObjectID]entry

// An entry describes a saved object.
type entry struct {
	Layout
	id   sheep.ObjectID
	list digest
}

func (e entry) size() uint32 { return e.id.Size(e.BlockShift) }

// decodeTrunk refuses an object that is listed twice. So the size of a compressed file
// bounds the time and the memory that it costs.
func decodeTrunk(from io.Reader, f Format) (trunk, error) {
	t, r := make(trunk), make([]byte, entrySize+f.digestSize())
	for {
		switch _, err := io.ReadFull(from, r); {
		case err == io.EOF:
			return t, nil
		case err != nil:
			return nil, err
		}
		id := sheep.ObjectID(binary.LittleEndian.Uint64(r))
		e := entry{Layout: decodeLayout(r[8:]), id: id, list: digest(r[entrySize:])}
		if _, twice := t[id]; twice {
			return nil, fmt.Errorf("%w: the trunk lists object %v twice", ErrDamaged, id)
		}
		t[id] = e
	}
}

func (t trunk) ids() []sheep.ObjectID { return slices.Sorted(maps.Keys(t)) }

func (t trunk) encode() []byte {
	var b []byte
	for _, id := range t.ids() {
		b = binary.LittleEndian.AppendUint64(b, uint64(id))
		b = append(t[id].append(b), 0)
		b = append(b, t[id].list...)
	}
	return b
}
