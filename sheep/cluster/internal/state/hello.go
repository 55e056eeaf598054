package state

import (
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/base/codec"
	"sheepdog/sheep/cluster/internal/lineage"
)

// A History is what this node's store remembers of the cluster. The zero value
// is that of a store that was never formatted.
type History struct {
	Epoch    sheep.Epoch // the newest epoch in the store
	Nodes    []sheep.Node
	Time     time.Time // of that epoch
	Settings Settings
	Forced   sheep.Epoch // the newest forced epoch known, 0 if none or not recorded
	Healed   sheep.Epoch // the newest epoch known that all its members were complete for
	VDIs     []KnownVDI  // of the inodes in the store, each VDI once
}

// A KnownVDI is a VDI as one store's copy of its inode describes it.
type KnownVDI struct {
	VDI   sheep.VDI
	Epoch sheep.Epoch // the write epoch of that copy of the inode; 0 if the copy is unreadable or was set back
}

// protocolVersion is the version of the messages. All members must have the same, so a
// new one costs operators a shutdown. New features raise the Level instead.
const protocolVersion = 3

// A hello is what a node says of itself when it joins:
//
//	offset  size  field
//	     0     1  protocol version; what follows is laid out by that version
//	     1     1  1 if the operator gave the number of vnodes
//	     2        node
//	           4  newest epoch of its store
//	           4  newest forced epoch known
//	           4  newest epoch that all its members were complete for
//	           8  time of the epoch
//	              settings
//	              nodes of the epoch
//	           4  number of VDIs that it has to contribute
//	           8  id of the node's store
//	              ids of the epoch's nodes, 8 bytes each
//	           1  feature level of its build
//	              lineage, if the store has one
type hello struct {
	version  uint8
	fixed    bool
	node     sheep.Node
	epoch    sheep.Epoch
	forced   sheep.Epoch
	healed   sheep.Epoch
	time     int64
	settings Settings
	nodes    []sheep.Node
	owed     uint32
	level    Level
	lineage  lineage.Lineage
}

// Hello returns the data of a node's join entry. fixed says that the operator gave its vnodes.
func Hello(n sheep.Node, fixed bool, h *History, l lineage.Lineage) []byte {
	return hello{
		version: protocolVersion, level: BuildLevel, fixed: fixed, node: n,
		epoch: h.Epoch, forced: h.Forced, healed: h.Healed, time: codec.UnixNano(h.Time),
		settings: h.Settings, nodes: h.Nodes, owed: uint32(len(h.VDIs)), lineage: l,
	}.append(nil)
}

func (h hello) append(b []byte) []byte {
	b = append(b, h.version)
	b = codec.AppendBool(b, h.fixed)
	b = codec.AppendNode(b, h.node)
	b = le.AppendUint32(b, uint32(h.epoch))
	b = le.AppendUint32(b, uint32(h.forced))
	b = le.AppendUint32(b, uint32(h.healed))
	b = le.AppendUint64(b, uint64(h.time))
	b = appendSettings(b, h.settings)
	b = codec.AppendList(b, h.nodes, codec.AppendNode)
	b = le.AppendUint32(b, h.owed)
	b = le.AppendUint64(b, uint64(h.node.Store))
	for _, n := range h.nodes {
		b = le.AppendUint64(b, uint64(n.Store))
	}
	if b = append(b, byte(h.level)); h.lineage.Position() == 0 {
		return b
	}
	return h.lineage.Append(b)
}

// decodeHello is the inverse of append. It stops after the version if that is not ours.
func decodeHello(b []byte) (hello, error) {
	if len(b) > MaxJoin {
		return hello{}, codec.ErrMalformed
	}
	d := newDecoder(b)
	h := hello{version: d.U8()}
	if h.version != protocolVersion && len(b) > 0 {
		return h, nil
	}
	h.fixed = d.Bool()
	h.node = d.Node()
	h.epoch = sheep.Epoch(d.U32())
	h.forced = sheep.Epoch(d.U32())
	h.healed = sheep.Epoch(d.U32())
	h.time = int64(d.U64())
	h.settings = d.settings()
	h.nodes = codec.List(d, codec.NodeSize, (*decoder).Node)
	h.owed = d.U32()
	h.node.Store = sheep.StoreID(d.U64())
	for i := range h.nodes {
		h.nodes[i].Store = sheep.StoreID(d.U64())
	}
	if h.level = Level(d.U8()); d.Len() > 0 {
		h.lineage = lineage.Read(d.Decoder)
		d.FailIf(h.lineage.Position() == 0 || h.level < LevelLineage)
	}
	return h, d.End()
}
