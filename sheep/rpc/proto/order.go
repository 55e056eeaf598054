package proto

import (
	"encoding/binary"
	"fmt"
	"math"
	"time"

	"sheepdog/sheep"
)

// Forever is a duration that does not end by itself.
const Forever time.Duration = math.MaxInt64

// NodeOrderSize is the length of a NodeOrder.
const NodeOrderSize = NodeSize + 8

// A NodeOrder is the data of MAINTAIN_NODE and of DRAIN_NODE.
//
//	offset  size  field
//	     0    80  node, of which the address counts
//	    80     8  for how long it is maintained, in nanoseconds, MaxInt64 for ever, 0 no longer;
//	              or 1 to drain it, 0 to undo that
type NodeOrder struct {
	Node  sheep.Node
	Value uint64
}

// Append appends the record's 88 bytes to b.
func (o NodeOrder) Append(b []byte) []byte {
	return binary.LittleEndian.AppendUint64(AppendNode(b, o.Node), o.Value)
}

// DecodeNodeOrder decodes the record at the start of b.
func DecodeNodeOrder(b []byte) (NodeOrder, error) {
	if len(b) < NodeOrderSize {
		return NodeOrder{}, short("order about a node", len(b), NodeOrderSize)
	}
	n, err := DecodeNode(b[:NodeSize])
	if err != nil {
		return NodeOrder{}, err
	}
	return NodeOrder{n, binary.LittleEndian.Uint64(b[NodeSize:])}, nil
}

// AsCluster is the deadline of a VDI that has none of its own.
const AsCluster time.Duration = -1

// DeadlineOrderSize is the length of a DeadlineOrder.
const DeadlineOrderSize = 16

// A DeadlineOrder sets how long clients wait: the data of SET_DEADLINE.
//
//	offset  size  field
//	     0     4  VDI, or 0 for the cluster
//	     4     4  zero
//	     8     8  nanoseconds, 0 for ever, -1 (of a VDI) for that of the cluster
type DeadlineOrder struct {
	VDI      sheep.VDIID
	Deadline time.Duration
}

// Append appends the order to b.
func (o DeadlineOrder) Append(b []byte) []byte {
	b = binary.LittleEndian.AppendUint64(b, uint64(o.VDI))
	return binary.LittleEndian.AppendUint64(b, uint64(o.Deadline))
}

// DecodeDeadlineOrder decodes b.
func DecodeDeadlineOrder(b []byte) (DeadlineOrder, error) {
	if len(b) < DeadlineOrderSize {
		return DeadlineOrder{}, short("deadline", len(b), DeadlineOrderSize)
	}
	vdi := binary.LittleEndian.Uint64(b)
	o := DeadlineOrder{VDI: sheep.VDIID(vdi), Deadline: time.Duration(binary.LittleEndian.Uint64(b[8:]))}
	if vdi > math.MaxUint32 || o.Deadline < AsCluster {
		return DeadlineOrder{}, fmt.Errorf("%w: deadline %d of VDI %x", ErrMalformed, o.Deadline, vdi)
	}
	return o, nil
}
