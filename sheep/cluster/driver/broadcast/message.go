package broadcast

import (
	"cmp"
	"encoding/binary"
	"fmt"

	"sheepdog/sheep"
)

var le = binary.LittleEndian

var errMalformed = fmt.Errorf("%w: another program, or another version of sheep, sends to the cluster's group", sheep.ErrVersion)

// A ballot is one attempt to continue the log. Later ballots are larger.
type ballot struct {
	round     uint64 // at least the time of its call, so that it grows when all processes restart
	candidate uint64 // the process that has called it
}

func (b ballot) compare(c ballot) int {
	return cmp.Or(cmp.Compare(b.round, c.round), cmp.Compare(b.candidate, c.candidate))
}

// The kinds of messages: never renumber.
const (
	kindCall   = 1 // begins the ballot
	kindVote   = 2 // promises to ignore earlier ballots: log, accepted, prepared
	kindPiece  = 3 // a part of the candidate's encoded history: data
	kindOpen   = 4 // follows the last piece: log, position of the checkpoint, sum of the pieces
	kindRecord = 5 // extends the log: data
	kindAck    = 6 // position and sum of the last record received, prepared
)

const (
	version    = 1
	headerSize = 74
)

// A message is what processes send to each other. Integers are little-endian.
//
//	offset  size  field
//	     0     1  version
//	     1     1  kind, which says what follows the ballot; other fields are 0
//	     2     8  sender
//	    10    16  ballot
//	    26     8  log
//	    34    16  accepted
//	    50     8  prepared
//	    58     8  position
//	    66     8  sum
//	    74        data
type message struct {
	kind     uint8
	sender   uint64
	ballot   ballot
	log      uint64
	accepted ballot
	prepared uint64
	position uint64
	sum      uint64
	data     []byte
}

// words returns the integers of the header in their order.
func (m *message) words() []*uint64 {
	return []*uint64{
		&m.sender, &m.ballot.round, &m.ballot.candidate, &m.log,
		&m.accepted.round, &m.accepted.candidate, &m.prepared, &m.position, &m.sum,
	}
}

func (m *message) append(b []byte) []byte {
	b = append(b, version, m.kind)
	for _, w := range m.words() {
		b = le.AppendUint64(b, *w)
	}
	return append(b, m.data...)
}

// decodeMessage is the inverse of append. The result keeps b.
func decodeMessage(b []byte) (message, error) {
	if len(b) < headerSize || b[0] != version {
		return message{}, errMalformed
	}
	m := message{kind: b[1], data: b[headerSize:]}
	for i, w := range m.words() {
		*w = le.Uint64(b[2+8*i:])
	}
	return m, nil
}

// A history is a checkpoint and the records after it. The position of a record is the
// number of records in the log up to and including it.
type history struct {
	base       uint64 // the position of the checkpoint
	checkpoint []byte
	records    [][]byte
}

func (h *history) end() uint64 { return h.base + uint64(len(h.records)) }

// encode returns the checkpoint and the records up to a position. Four bytes of length
// precede each.
func (h *history) encode(upTo uint64) (b []byte) {
	for _, item := range append([][]byte{h.checkpoint}, h.records[:upTo-h.base]...) {
		b = append(le.AppendUint32(b, uint32(len(item))), item...)
	}
	return b
}

// decodeHistory is the inverse of encode. The result keeps b.
func decodeHistory(base uint64, b []byte) (history, error) {
	var items [][]byte
	for len(b) > 0 || items == nil {
		if len(b) < 4 || uint64(le.Uint32(b)) > uint64(len(b)-4) {
			return history{}, errMalformed
		}
		end := 4 + int(le.Uint32(b))
		items, b = append(items, b[4:end]), b[end:]
	}
	return history{base, items[0], items[1:]}, nil
}
