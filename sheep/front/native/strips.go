package native

import (
	"context"
	"encoding/binary"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/wire"
)

// Strips is this node's part in erasure coding. strips.Service has the contract.
type Strips interface {
	Serve(ctx context.Context, req *proto.StripRequest, into []byte, done func([]byte, error))
	ReadStrip(ctx context.Context, ref sheep.Ref, index uint8, p []byte, off uint32) error
	Check(ctx context.Context, id sheep.ObjectID) (proto.StripMap, error)
	Locate(ctx context.Context, id sheep.ObjectID) (proto.StripMap, error)
}

// planPeerStrip puts an open into the class above the requests that it waits for. The
// reading goroutine stages a small write itself.
func planPeerStrip(h *proto.Header, p *Plan) {
	verb, room := proto.StripVerbOf(h)
	if room > maxIO {
		p.Result = proto.ResultInvalid
		return
	}
	p.Room = room
	p.Inline = verb == proto.StripStage && h.Payload() < wire.LargePayload
	if verb == proto.StripOpen {
		p.Class = ClassPeer
	}
}

// peerStrip serves PEER_STRIP. A request that outlives its connection is harmless: its
// sender opens the object again, and that fences it.
func (d *Daemon) peerStrip(r *Request) {
	req := &r.scratch.strip
	var err error
	if *req, err = proto.DecodeStripRequest(&r.Header, r.Data); err != nil {
		d.fail(r, err)
		return
	}
	var into []byte
	if r.plan.Room > 0 {
		into = r.ReplyBuffer(r.plan.Room)
		d.stats.peerRead(len(into))
	} else {
		d.stats.peerWrite(len(req.Write.Data))
	}
	d.Strips.Serve(r.Caller.Waiting(r.Ctx), req, into, func(reply []byte, err error) {
		if err == nil && len(reply) > 0 {
			err = d.leased()
		}
		if req.Verb == proto.StripStage && !req.Write.Durable {
			r.conn.deferred.Store(true)
		}
		d.stats.peerDone()
		d.peerReply(r, err, reply)
	})
}

// checkStrips serves CHECK_STRIPS.
func (d *Daemon) checkStrips(r *Request) { d.stripMap(r, Strips.Check) }

// locateStrips serves LOCATE_STRIPS.
func (d *Daemon) locateStrips(r *Request) { d.stripMap(r, Strips.Locate) }

func (d *Daemon) stripMap(r *Request, ask func(Strips, context.Context, sheep.ObjectID) (proto.StripMap, error)) {
	id := proto.DecodeObjectBody(r.Header.Body).ID
	if ref, known := d.Cluster.Ref(id); !known || !ref.Policy.Erasure() {
		invalid(d, r)
		return
	}
	m, err := ask(d.Strips, r.Ctx, id)
	if err != nil {
		d.fail(r, err)
		return
	}
	r.Reply(proto.Response{}, m.Append(nil))
}

// setMinParity serves SET_MIN_PARITY.
func (d *Daemon) setMinParity(r *Request) {
	d.finish(r, d.Cluster.SetMinParity(r.Ctx, binary.LittleEndian.Uint32(r.Data)))
}
