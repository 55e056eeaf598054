package client

import (
	"context"
	"fmt"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/proto"
)

// Owners forwards requests to the gateways that own VDIs. A gateway that is not the
// owner answers with sheep.ErrNotOwner.
type Owners struct {
	pool *Pool
}

// NewOwners returns Owners over pool.
func NewOwners(pool *Pool) *Owners { return &Owners{pool: pool} }

// Forget fails the requests in flight to a node that has left.
func (o *Owners) Forget(n sheep.Node) { o.pool.Forget(n.Addr) }

// Read fills buf from offset off of the object.
func (o *Owners) Read(ctx context.Context, owner sheep.Node, ref sheep.Ref, buf []byte, off uint32) error {
	body := proto.PeerBodyOf(ref)
	body.Off, body.Len = off, uint32(len(buf))
	n, err := o.do(ctx, ref.Caller, owner, proto.OpOwnerRead, body, nil, buf)
	if err == nil && n != len(buf) {
		err = fmt.Errorf("%w: %d of %d bytes read", ErrProtocol, n, len(buf))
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
	if w.Unshare {
		body.Bits |= proto.PeerUnshare
	}
	if w.Reclaim {
		body.Bits |= proto.PeerReclaim
	}
	if _, err := o.do(ctx, ref.Caller, owner, proto.OpOwnerWrite, body, data, nil); err != nil {
		return fmt.Errorf("write object %v through %v: %w", ref.ID, owner, err)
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

// Visit announces a new client to the owner of vdi. It returns when the client's older
// requests can no longer arrive.
func (o *Owners) Visit(ctx context.Context, owner sheep.Node, vdi sheep.VDIID) error {
	if _, err := o.do(ctx, nil, owner, proto.OpOwnerVisit, proto.PeerBody{ID: sheep.InodeObject(vdi)}, nil, nil); err != nil {
		return fmt.Errorf("announce a client to %v: %w", owner, err)
	}
	return nil
}

// Settle returns when all changes to vdi that gateway had forwarded before the call have
// ended.
func (o *Owners) Settle(ctx context.Context, gateway sheep.Node, vdi sheep.VDIID) error {
	if _, err := o.do(ctx, nil, gateway, proto.OpSettle, proto.PeerBody{ID: sheep.InodeObject(vdi)}, nil, nil); err != nil {
		return fmt.Errorf("settle what %v has forwarded: %w", gateway, err)
	}
	return nil
}

// SettleReceived is Settle for all changes that gateway had received from its clients. A
// gateway of an earlier build waits only for those that it has forwarded.
func (o *Owners) SettleReceived(ctx context.Context, gateway sheep.Node, vdi sheep.VDIID) error {
	body := proto.PeerBody{ID: sheep.InodeObject(vdi), Bits: proto.PeerReceived}
	if _, err := o.do(ctx, nil, gateway, proto.OpSettle, body, nil, nil); err != nil {
		return fmt.Errorf("settle what %v has received: %w", gateway, err)
	}
	return nil
}

// LastChange asks a node for the age of its last change to the data of vdi before
// generation g. ok is false if it knows none.
func (o *Owners) LastChange(ctx context.Context, node sheep.Node, vdi sheep.VDIID, g sheep.Generation) (ago time.Duration, ok bool, err error) {
	return o.lastChange(ctx, node, proto.PeerBody{ID: sheep.InodeObject(vdi), Generation: g})
}

// LastForeignChange asks a gateway for the age of the last change that it has taken, as the
// owner of vdi or of its ancestors, from clients of any gateway but this one. A node of an
// earlier build answers as to LastChange, which may be too young.
func (o *Owners) LastForeignChange(ctx context.Context, gateway sheep.Node, vdi sheep.VDIID) (ago time.Duration, ok bool, err error) {
	return o.lastChange(ctx, gateway, proto.PeerBody{ID: sheep.InodeObject(vdi), Bits: proto.PeerForeign})
}

func (o *Owners) lastChange(ctx context.Context, node sheep.Node, body proto.PeerBody) (ago time.Duration, ok bool, err error) {
	conn, err := o.pool.Conn(ctx, node.Addr)
	if err != nil {
		return 0, false, err
	}
	resp, _, err := conn.Do(ctx, proto.Header{Version: proto.PeerVersion, Op: proto.OpLastChange, Body: body.Body()}, nil, nil)
	if err := outcome(resp, err, 0); err != nil {
		return 0, false, fmt.Errorf("ask %v for the last change of VDI %v: %w", node, body.ID.VDI(), err)
	}
	ago = proto.DecodePeerReply(resp.Body).Clock
	return ago, ago != 0, nil
}

// do sends a request to an owner. Two fields have another meaning here. Epoch is the log
// index at which the client had its lock. Generation is the request's arrival time on
// the owner's clock. By these the owner refuses the changes of former lock holders, and
// late changes.
func (o *Owners) do(ctx context.Context, by *sheep.Caller, owner sheep.Node, op proto.Opcode, body proto.PeerBody, payload, into []byte) (int, error) {
	var asOf uint32
	if op == proto.OpOwnerWrite || op == proto.OpOwnerRemove {
		var err error
		if asOf, err = by.Check(body.ID.VDI()); err != nil {
			return 0, err
		}
	}
	conn, err := o.pool.Conn(ctx, owner.Addr)
	if err != nil {
		return 0, err
	}
	body.Generation = sheep.Generation(conn.time.earliest(by.Arrival().Arrived))
	h := proto.Header{Version: proto.PeerVersion, Op: op, Epoch: sheep.Epoch(asOf), Body: body.Body()}
	if op == proto.OpOwnerWrite {
		h.Flags = proto.FlagWrite
	}
	resp, data, err := conn.Do(ctx, h, payload, into)
	if err == nil && resp.Result == proto.ResultSuccess {
		conn.time.observe(proto.DecodePeerReply(resp.Body).Clock)
	}
	return len(data), outcome(resp, err, 0)
}
