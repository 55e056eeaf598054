package peer

import (
	"context"
	"fmt"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc"
	"sheepdog/sheep/rpc/proto"
)

// Owners forwards requests to the gateways that own VDIs. A gateway that is not the
// owner answers with sheep.ErrNotOwner.
type Owners struct {
	pool *Pool
	asOf func() uint32
}

// NewOwners returns Owners over pool. asOf returns the low half of the log index that this
// node has applied.
func NewOwners(pool *Pool, asOf func() uint32) *Owners { return &Owners{pool: pool, asOf: asOf} }

// Forget fails the requests in flight to a node that has left.
func (o *Owners) Forget(n sheep.Node) { o.pool.Forget(n.Addr) }

// Read fills buf from offset off of the object.
func (o *Owners) Read(ctx context.Context, owner sheep.Node, ref sheep.Ref, buf []byte, off uint32) error {
	body := proto.PeerBodyOf(ref)
	body.Off, body.Len = off, uint32(len(buf))
	n, err := o.do(ctx, ref.Caller, owner, proto.OpOwnerRead, body, nil, buf)
	if err == nil && n != len(buf) {
		err = fmt.Errorf("%w: %d of %d bytes read", rpc.ErrProtocol, n, len(buf))
	}
	if err != nil {
		return fmt.Errorf("read object %v through %v: %w", ref.ID, owner, err)
	}
	return nil
}

// Write changes the object.
func (o *Owners) Write(ctx context.Context, owner sheep.Node, ref sheep.Ref, w *sheep.Write) error {
	body := writeBody(ref, w)
	data := writeData(w)
	if w.Enter {
		body.Bits |= proto.PeerEnter
	}
	if _, err := o.do(ctx, ref.Caller, owner, proto.OpOwnerWrite, body, data, nil); err != nil {
		return fmt.Errorf("write object %v through %v: %w", ref.ID, owner, err)
	}
	return nil
}

// Upkeep has the owner carry out u. On the wire it is a creation without data.
func (o *Owners) Upkeep(ctx context.Context, owner sheep.Node, ref sheep.Ref, u sheep.Upkeep) error {
	body := writeBody(ref, &sheep.Write{Off: u.Off, Create: true, Durable: true})
	if u.Reclaim {
		body.Bits |= proto.PeerReclaim
	} else {
		body.Bits |= proto.PeerUnshare
	}
	if _, err := o.do(ctx, ref.Caller, owner, proto.OpOwnerWrite, body, nil, nil); err != nil {
		return fmt.Errorf("unshare or reclaim object %v through %v: %w", ref.ID, owner, err)
	}
	return nil
}

// Remove removes the object.
func (o *Owners) Remove(ctx context.Context, owner sheep.Node, ref sheep.Ref) error {
	if _, err := o.do(ctx, ref.Caller, owner, proto.OpOwnerRemove, proto.RemovalOf(ref), nil, nil); err != nil {
		return fmt.Errorf("remove object %v through %v: %w", ref.ID, owner, err)
	}
	return nil
}

// Flush makes the deferred writes to vdi durable.
func (o *Owners) Flush(ctx context.Context, owner sheep.Node, vdi sheep.VDIID) error {
	if _, err := o.do(ctx, nil, owner, proto.OpOwnerFlush, proto.PeerBody{ID: sheep.InodeObject(vdi)}, nil, nil); err != nil {
		return fmt.Errorf("flush VDI %v through %v: %w", vdi, owner, err)
	}
	return nil
}

// Decref drops a reference of the data object of ref.
func (o *Owners) Decref(ctx context.Context, owner sheep.Node, ref sheep.Ref, generation, count uint32) error {
	body := proto.PeerBodyOf(ref)
	body.Off, body.Len = generation, count
	if _, err := o.do(ctx, ref.Caller, owner, proto.OpOwnerDecref, body, nil, nil); err != nil {
		return fmt.Errorf("drop a reference of object %v through %v: %w", ref.ID, owner, err)
	}
	return nil
}

// do sends a request to an owner. Its epoch has another meaning here. It is the log index at
// which the connection had the right to change the disk, or up to which this node knows of
// write losses. The owner refuses the request if a later entry concerns the disk.
func (o *Owners) do(ctx context.Context, by *sheep.Caller, owner sheep.Node, op proto.Opcode, body proto.PeerBody, payload, into []byte) (int, error) {
	var asOf uint32
	switch op {
	case proto.OpOwnerFlush:
		asOf = o.asOf()
	case proto.OpOwnerWrite, proto.OpOwnerRemove:
		var err error
		if asOf, err = by.Check(body.ID.VDI()); err != nil {
			return 0, err
		}
	}
	conn, err := o.pool.Conn(ctx, owner.Addr)
	if err != nil {
		return 0, err
	}
	body.Generation = sheep.Generation(time.Since(conn.started)) // an owner of feature level 2 takes it for the arrival
	h := proto.Header{Version: proto.PeerVersion, Op: op, Epoch: sheep.Epoch(asOf), Body: body.Body()}
	if op == proto.OpOwnerWrite {
		h.Flags = proto.FlagWrite
	}
	resp, data, err := conn.Do(ctx, h, payload, into)
	return len(data), outcome(resp, err, 0)
}
