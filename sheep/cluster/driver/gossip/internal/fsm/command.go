package fsm

import (
	"encoding/binary"
	"errors"
	"fmt"

	"sheepdog/sheep"
	"sheepdog/sheep/base/codec"
	"sheepdog/sheep/cluster"
)

// ErrBadCommand refuses a request that no member of this version sends.
var ErrBadCommand = errors.New("malformed command")

// A Kind says what a command does to the FSM. Logs have them: never
// renumber.
type Kind uint8

// The kinds of commands.
const (
	KindJoin       Kind = 1
	KindLeave      Kind = 2
	KindMessage    Kind = 3
	KindLeadership Kind = 4 // a leader's first command
	KindExpel      Kind = 5 // members leave in one step
	KindJoinAll    Kind = 6 // nodes join in one step
)

// A Command is the data of an entry of Raft's log. Integers are little-endian.
//
//	offset  size  field
//	     0     1  kind
//	     1     8  incarnation: of the member that joins, leaves or proposes; of the leader; else 0
//	     9     8  time, nanoseconds since 1970 by the author's clock
//	    17     8  leadership: that begins, or during which members are expelled; else 0
//	    25     1  length of the node's ID
//	    26        ID of the node that joins, or leads
//	              data: hello, reason, message; of a leadership the cluster ID; of an
//	              expulsion see there; of nodes that join in one step for each the
//	              length of its join (4 bytes), and that
type Command struct {
	Kind       Kind
	Member     sheep.Incarnation
	Time       int64
	Leadership uint64
	ID         string
	Data       []byte
}

const commandHeader = 26

// MaxCommand bounds a command that carries the longest data.
const MaxCommand = commandHeader + 255 + cluster.MaxJoin

// Append appends c to b.
func (c Command) Append(b []byte) []byte {
	b = append(b, byte(c.Kind))
	b = le.AppendUint64(b, uint64(c.Member))
	b = le.AppendUint64(b, uint64(c.Time))
	b = le.AppendUint64(b, c.Leadership)
	b = append(b, byte(len(c.ID)))
	b = append(b, c.ID...)
	return append(b, c.Data...)
}

// maxJoinAll bounds the data of a KindJoinAll, unless it has one join only.
const maxJoinAll = 8 << 20

// DecodeCommand is the inverse of append. The command's data is part of b.
func DecodeCommand(b []byte) (Command, error) {
	if len(b) < commandHeader || len(b) > maxJoinAll+MaxCommand {
		return Command{}, fmt.Errorf("%w: %d bytes", ErrBadCommand, len(b))
	}
	c := Command{
		Kind:       Kind(b[0]),
		Member:     sheep.Incarnation(le.Uint64(b[1:])),
		Time:       int64(le.Uint64(b[9:])),
		Leadership: le.Uint64(b[17:]),
	}
	n := int(b[25])
	if len(b) < commandHeader+n {
		return Command{}, fmt.Errorf("%w: ID of %d bytes", ErrBadCommand, n)
	}
	c.ID = string(b[commandHeader : commandHeader+n])
	c.Data = b[commandHeader+n:]
	if c.Kind < KindJoin || c.Kind > KindJoinAll {
		return Command{}, fmt.Errorf("%w: kind %d", ErrBadCommand, c.Kind)
	}
	return c, nil
}

// An Expulsion is the data of a KindExpel:
//
//	offset  size  field
//	     0     1  1 if no member that stays is known to live, else 0
//	     1     4  number of members; each: incarnation
//	              reason
type Expulsion struct {
	Alone   bool
	Members []sheep.Incarnation
	Reason  string
}

// Append appends x to b.
func (x Expulsion) Append(b []byte) []byte {
	alone := byte(0)
	if x.Alone {
		alone = 1
	}
	b = le.AppendUint32(append(b, alone), uint32(len(x.Members)))
	for _, inc := range x.Members {
		b = le.AppendUint64(b, uint64(inc))
	}
	return append(b, x.Reason...)
}

// decodeExpulsion is the inverse of append.
func decodeExpulsion(b []byte) (Expulsion, error) {
	d := codec.NewDecoder(b)
	x := Expulsion{Alone: d.U8() != 0, Members: codec.List(d, 8, decodeIncarnation)}
	if x.Reason = string(d.Take(d.Len())); d.End() != nil {
		return Expulsion{}, fmt.Errorf("%w: expulsion of %d bytes", ErrBadCommand, len(b))
	}
	return x, nil
}

func decodeIncarnation(d *codec.Decoder) sheep.Incarnation { return sheep.Incarnation(d.U64()) }

// JoinAll combines joins into one command. It drops those that exceed maxJoinAll; their
// nodes ask again.
func JoinAll(joins []Command) Command {
	all := Command{Kind: KindJoinAll}
	for _, c := range joins {
		all.Time = max(all.Time, c.Time)
		b := c.Append(nil)
		if len(all.Data) > 0 && len(all.Data)+len(b) > maxJoinAll {
			break
		}
		all.Data = append(le.AppendUint32(all.Data, uint32(len(b))), b...)
	}
	return all
}

// DecodeJoinAll returns the joins of a KindJoinAll.
func DecodeJoinAll(b []byte) ([]Command, error) {
	var joins []Command
	for d := codec.NewDecoder(b); d.Len() > 0; {
		c, err := DecodeCommand(d.Bytes()) // fails if the data is cut short
		if err != nil {
			return nil, err
		}
		if c.Kind != KindJoin {
			return nil, fmt.Errorf("%w: kind %d among joins", ErrBadCommand, c.Kind)
		}
		joins = append(joins, c)
	}
	return joins, nil
}

var le = binary.LittleEndian
