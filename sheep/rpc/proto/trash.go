package proto

import (
	"encoding/binary"
	"fmt"
	"time"

	"sheepdog/sheep"
)

// The sizes of the trash records.
const (
	TrashKeySize   = 16
	TrashEntrySize = 40
	MaxTrashKeys   = 1 << 16 // in one request
)

// A TrashKey names an object in the trash: the family that it belonged to, and its id,
// eight bytes each.
type TrashKey struct {
	Family sheep.FamilyID
	ID     sheep.ObjectID
}

// Append appends the key's 16 bytes to b.
func (k TrashKey) Append(b []byte) []byte {
	b = binary.LittleEndian.AppendUint64(b, uint64(k.Family))
	return binary.LittleEndian.AppendUint64(b, uint64(k.ID))
}

// DecodeTrashKeys decodes a list of keys.
func DecodeTrashKeys(b []byte) ([]TrashKey, error) {
	if len(b)%TrashKeySize != 0 || len(b) > MaxTrashKeys*TrashKeySize {
		return nil, fmt.Errorf("%w: list of the trash, of %d bytes", ErrMalformed, len(b))
	}
	keys := make([]TrashKey, 0, len(b)/TrashKeySize)
	for ; len(b) > 0; b = b[TrashKeySize:] {
		keys = append(keys, decodeTrashKey(b))
	}
	return keys, nil
}

func decodeTrashKey(b []byte) TrashKey {
	le := binary.LittleEndian
	return TrashKey{Family: sheep.FamilyID(le.Uint64(b)), ID: sheep.ObjectID(le.Uint64(b[8:]))}
}

// A TrashQuestion says what GET_TRASH asks for. The numbers are the wire's: never
// renumber.
type TrashQuestion uint32

// The questions.
const (
	TrashList   TrashQuestion = 0 // a TrashEntry for each object from the key on, ascending
	TrashInodes TrashQuestion = 1 // as TrashList, but only inodes
	TrashBytes  TrashQuestion = 2 // bytes of the object of the key
)

// A TrashBody is the body of GET_TRASH. The header's length limits the answer.
//
//	offset  size  field
//	     0    16  key
//	    16     4  offset in the object
//	    20     4  question
//	    24     4  size of the object, which tells how to decode its strips
//	    28     4  padding
type TrashBody struct {
	Key      TrashKey
	Off      uint32
	Question TrashQuestion
	Size     uint32
}

// DecodeTrashBody decodes b.
func DecodeTrashBody(b [32]byte) TrashBody {
	le := binary.LittleEndian
	return TrashBody{Key: decodeTrashKey(b[:]), Off: le.Uint32(b[16:]), Question: TrashQuestion(le.Uint32(b[20:])), Size: le.Uint32(b[24:])}
}

// Body returns the bytes of t.
func (t TrashBody) Body() (b [32]byte) {
	le := binary.LittleEndian
	t.Key.Append(b[:0])
	le.PutUint32(b[16:], t.Off)
	le.PutUint32(b[20:], uint32(t.Question))
	le.PutUint32(b[24:], t.Size)
	return b
}

// A TrashEntry is what a node says of an object in its trash.
//
//	offset  size  field
//	     0    16  key
//	    16     8  when it came there: nanoseconds since 1970
//	    24     8  until when it is kept at most, in the same unit
//	    32     4  the epoch by which it is current
//	    36     4  zero
type TrashEntry struct {
	TrashKey
	Removed time.Time
	Until   time.Time
	Epoch   sheep.Epoch
}

// Append appends the entry's 40 bytes to b.
func (e TrashEntry) Append(b []byte) []byte {
	le := binary.LittleEndian
	b = e.TrashKey.Append(b)
	b = le.AppendUint64(b, uint64(e.Removed.UnixNano()))
	b = le.AppendUint64(b, uint64(e.Until.UnixNano()))
	b = le.AppendUint32(b, uint32(e.Epoch))
	return append(b, 0, 0, 0, 0)
}

// DecodeTrashEntries decodes a list of entries.
func DecodeTrashEntries(b []byte) ([]TrashEntry, error) {
	if len(b)%TrashEntrySize != 0 {
		return nil, fmt.Errorf("%w: list of the trash, of %d bytes", ErrMalformed, len(b))
	}
	le := binary.LittleEndian
	entries := make([]TrashEntry, 0, len(b)/TrashEntrySize)
	for ; len(b) > 0; b = b[TrashEntrySize:] {
		if le.Uint32(b[36:]) != 0 {
			return nil, fmt.Errorf("%w: entry of the trash", ErrMalformed)
		}
		entries = append(entries, TrashEntry{
			TrashKey: decodeTrashKey(b),
			Removed:  time.Unix(0, int64(le.Uint64(b[16:]))),
			Until:    time.Unix(0, int64(le.Uint64(b[24:]))),
			Epoch:    sheep.Epoch(le.Uint32(b[32:])),
		})
	}
	return entries, nil
}
