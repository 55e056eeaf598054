package remote

import (
	"context"
	"encoding/binary"
	"slices"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
)

// SetHealDelay sets how long the cluster waits for an absent node before it rebuilds
// that node's copies. With 0 it starts at once.
func (c Control) SetHealDelay(ctx context.Context, d time.Duration) error {
	_, _, err := c.Do(ctx, Request{Op: proto.OpSetHealDelay, Data: binary.LittleEndian.AppendUint64(nil, uint64(d))})
	return err
}

// Maintain puts n into maintenance for d: its absence then starts no healing. d may be
// proto.Forever, and 0 ends the maintenance. The result is ResultInvalid for an
// unknown node.
func (c Control) Maintain(ctx context.Context, n sheep.Node, d time.Duration) error {
	_, _, err := c.Do(ctx, Request{Op: proto.OpMaintainNode, Data: proto.NodeOrder{Node: n, Value: uint64(d)}.Append(nil)})
	return err
}

// Drain starts to move all copies off n, and does not wait for the end. With undo, n
// gets its weight back. The result is ResultHalt if the other nodes have too few
// zones.
func (c Control) Drain(ctx context.Context, n sheep.Node, undo bool) error {
	o := proto.NodeOrder{Node: n}
	if !undo {
		o.Value = 1
	}
	_, _, err := c.Do(ctx, Request{Op: proto.OpDrainNode, Data: o.Append(nil)})
	return err
}

// SetHealRate limits how many bytes a second the entry fetches in the
// background; 0 does not limit.
func (c Control) SetHealRate(ctx context.Context, limit uint64) error {
	_, _, err := c.Do(ctx, Request{Op: proto.OpSetHealRate, Data: binary.LittleEndian.AppendUint64(nil, limit)})
	return err
}

// LeftDrained reports whether the node at the address of n stored nothing in its last epoch,
// though it did before. epochs is the log, newest first.
func LeftDrained(epochs []proto.EpochRecord, n sheep.Node) bool {
	var seen bool
	for _, e := range epochs {
		for _, then := range e.Nodes {
			if then.Addr == n.Addr && then.VNodes > 0 {
				return seen
			}
			seen = seen || then.Addr == n.Addr
		}
	}
	return false
}

// LeftSince returns the nodes that were members at the given time or later, and whose addresses no
// present member has. It reads the epoch log, because recovery forgets a node as soon as it needs
// none of its copies. It omits drained nodes, which have left for good.
func (c Control) LeftSince(ctx context.Context, since time.Time) ([]sheep.Node, error) {
	m, err := c.Membership(ctx)
	if err != nil {
		return nil, err
	}
	epochs, _, err := c.Epochs(ctx, m.Epoch, len(m.Nodes))
	known := m.Nodes
	for _, e := range epochs { // newest first
		for _, n := range e.Nodes {
			if !slices.ContainsFunc(known, func(k sheep.Node) bool { return k.Addr == n.Addr }) {
				known = append(known, n)
			}
		}
		if e.Time.Before(since.Truncate(time.Second)) {
			break
		}
	}
	return slices.DeleteFunc(known[len(m.Nodes):], func(n sheep.Node) bool { return LeftDrained(epochs, n) }), err
}
