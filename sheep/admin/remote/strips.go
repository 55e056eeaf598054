package remote

import (
	"context"
	"encoding/binary"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
)

// CheckStrips has the cluster verify the parity of an erasure-coded object, and rebuild
// each wrong or missing strip. The map's nodes are places in the current list of nodes. Its
// Result and Reason say if the object is beyond repair.
func (c *Cluster) CheckStrips(ctx context.Context, id sheep.ObjectID, p sheep.Policy) (proto.StripMap, error) {
	return c.stripMap(ctx, proto.OpCheckStrips, id, p)
}

// LocateStrips returns the same map as CheckStrips, but verifies and rebuilds nothing.
func (c *Cluster) LocateStrips(ctx context.Context, id sheep.ObjectID, p sheep.Policy) (proto.StripMap, error) {
	return c.stripMap(ctx, proto.OpLocateStrips, id, p)
}

func (c *Cluster) stripMap(ctx context.Context, op proto.Opcode, id sheep.ObjectID, p sheep.Policy) (proto.StripMap, error) {
	_, data, err := c.Do(ctx, Request{Op: op, Body: proto.ObjectBody{ID: id}.Body(), Into: make([]byte, proto.MaxStripMap)})
	if err != nil {
		return proto.StripMap{}, err
	}
	return proto.DecodeStripMap(data, p.Width(), proto.MaxNodes)
}

// SetMinParity sets how many parity strips, 0 or 1, a write to an erasure-coded disk must reach.
func (c *Cluster) SetMinParity(ctx context.Context, strips uint32) error {
	_, _, err := c.Do(ctx, Request{Op: proto.OpSetMinParity, Data: binary.LittleEndian.AppendUint32(nil, strips)})
	return err
}
