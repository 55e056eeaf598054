package sheep

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"math"
)

// StripeSize is the number of data bytes in a stripe. Requests that begin and end at a
// multiple of it need not read before they write.
const StripeSize = 512

// A Term is a period in which one writer changes one erasure-coded object on one set of
// nodes. A later term of an object compares greater. Strips that C Sheepdog wrote have
// the zero Term.
type Term struct {
	Epoch Epoch
	Round uint64 // chosen by the object's primary in Epoch
}

// Compare returns -1, 0 or +1 as t is before, equal to or after u.
func (t Term) Compare(u Term) int {
	return cmp.Or(cmp.Compare(t.Epoch, u.Epoch), cmp.Compare(t.Round, u.Round))
}

// At returns the version of the write with the number seq in t.
func (t Term) At(seq uint32) StripVersion { return StripVersion{t, seq} }

// End returns a version that is after all writes of t.
func (t Term) End() StripVersion { return t.At(math.MaxUint32) }

// A StripVersion names one write to an erasure-coded object. It also names the content
// that the object has after this write and all earlier ones.
type StripVersion struct {
	Term Term
	Seq  uint32
}

// Compare returns -1, 0 or +1 as v is before, equal to or after w.
func (v StripVersion) Compare(w StripVersion) int {
	return cmp.Or(v.Term.Compare(w.Term), cmp.Compare(v.Seq, w.Seq))
}

// After reports whether v is later than w.
func (v StripVersion) After(w StripVersion) bool { return v.Compare(w) > 0 }

func (v StripVersion) String() string {
	return fmt.Sprintf("%d.%x.%d", v.Term.Epoch, v.Term.Round, v.Seq)
}

// A StripLabel is what a store records durably about its strip of an object.
type StripLabel struct {
	Index   uint8        // data strips come first, then parity strips
	Applied StripVersion // the strip's file has all writes up to this one

	// Void, if it is after Applied, says that the object does not exist. A creation has
	// then not been confirmed, or a removal has begun.
	Void  StripVersion
	Trash FamilyID // the trash that this removal fills; 0 for none
}

// A StagedWrite is a write that a store has logged and not yet applied to the strip's
// file. It covers Len bytes at offset Off of the strip.
type StagedWrite struct {
	Version  StripVersion
	Off, Len uint32
}

// MaxStaged bounds the data of one staged write, in bytes. Zeroes have no bound.
const MaxStaged = 1 << 20

// A StableVersion says that every strip of Version's term has all writes to the object
// up to Version on stable storage. The stores may then apply these writes.
type StableVersion struct {
	ID      ObjectID
	Version StripVersion
}

// Encoded sizes in bytes. Peers and disks share the encodings, which are little-endian.
const (
	StripVersionSize = 16 // epoch 4, round 8, sequence number 4
	StripLabelSize   = 41 // index 1, applied 16, void 16, trash 8
)

// Append appends the StripVersionSize bytes of v to b.
func (v StripVersion) Append(b []byte) []byte {
	b = binary.LittleEndian.AppendUint32(b, uint32(v.Term.Epoch))
	b = binary.LittleEndian.AppendUint64(b, v.Term.Round)
	return binary.LittleEndian.AppendUint32(b, v.Seq)
}

// DecodeStripVersion is the inverse of StripVersion.Append.
func DecodeStripVersion(b [StripVersionSize]byte) StripVersion {
	term := Term{Epoch(binary.LittleEndian.Uint32(b[:])), binary.LittleEndian.Uint64(b[4:])}
	return term.At(binary.LittleEndian.Uint32(b[12:]))
}

// Append appends the StripLabelSize bytes of l to b.
func (l StripLabel) Append(b []byte) []byte {
	b = l.Void.Append(l.Applied.Append(append(b, l.Index)))
	return binary.LittleEndian.AppendUint64(b, uint64(l.Trash))
}

// DecodeStripLabel is the inverse of StripLabel.Append.
func DecodeStripLabel(b [StripLabelSize]byte) StripLabel {
	return StripLabel{
		Index:   b[0],
		Applied: DecodeStripVersion([StripVersionSize]byte(b[1:])),
		Void:    DecodeStripVersion([StripVersionSize]byte(b[17:])),
		Trash:   FamilyID(binary.LittleEndian.Uint64(b[33:])),
	}
}
