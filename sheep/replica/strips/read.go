package strips

import (
	"context"
	"fmt"
	"slices"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/base/inflight"
	"sheepdog/sheep/rpc/proto"
)

// hedgeDelay is how long a read waits for a strip before it asks for one more. It is
// longer than a seek of a busy hard disk.
const hedgeDelay = 50 * time.Millisecond

// Read fills p from offset off. It sees the staged writes of the map's term.
func (o *Object) Read(ctx context.Context, ref sheep.Ref, p []byte, off uint32) error {
	req := o.readRequest(ref)
	if o.Writable() {
		req.Version = o.Promised.End()
	}
	return o.decode(ctx, req, o.Nodes, p, off)
}

func (o *Object) readRequest(ref sheep.Ref) proto.StripRequest {
	return proto.StripRequest{Verb: proto.StripRead, Ref: ref, Term: o.Version.Term, Version: o.Version}
}

// decode fills p, which lies at offset off of the object, from the strips on nodes.
func (o *Object) decode(ctx context.Context, req proto.StripRequest, nodes []int, p []byte, off uint32) error {
	d := int(req.Ref.Policy.Data)
	req.Write.Off = off / uint32(d)
	return o.group.gather(ctx, req, nodes, d, len(p)/d, func(strips [][]byte) error { return o.codec.Decode(p, strips) })
}

// gather reads n bytes of need strips and lends them to use; the other strips are nil.
// Strip i lies on nodes[i]. Data strips come first, because they need no arithmetic.
// For each strip that fails or is late, gather asks for the next one.
func (g *Group) gather(ctx context.Context, req proto.StripRequest, nodes []int, need, n int, use func(strips [][]byte) error) error {
	buf, r := g.buffers.Get(n*len(nodes)), g.newRound()
	for i, node := range nodes {
		if node != proto.NoNode {
			req.Index = uint8(i)
			r.add(node, req).reply = buf.B[i*n : (i+1)*n]
		}
	}
	unanswered, err := r.race(ctx, need, n)
	if err == nil {
		err = use(r.strips[:len(nodes)])
	}
	if unanswered == 0 { // a late answer would write into memory that is in use again
		g.buffers.Put(buf)
		r.release()
	}
	return err
}

// race makes calls in their order until need replies of n bytes are in r.strips.
func (r *round) race(ctx context.Context, need, n int) (unanswered int, err error) {
	if len(r.calls) < need {
		return 0, fmt.Errorf("%w: a map has %d strips, and a read needs %d", sheep.ErrInvalid, len(r.calls), need)
	}
	tracked := inflight.Of(ctx)
	asked := tracked.Asks(r.view.Epoch, r.view.Nodes, r.nodes, r.view.Self)
	hedge := time.NewTicker(hedgeDelay)
	defer hedge.Stop()
	for spare, late := r.calls, 0; need > 0; {
		if unanswered+len(spare) < need {
			return unanswered, err
		}
		for ; unanswered < need+late && len(spare) > 0; spare = spare[1:] {
			r.startRead(ctx, spare[0])
			unanswered++
		}
		select {
		case c := <-r.answered:
			unanswered--
			tracked.Answered(asked, slices.Index(r.calls, c))
			if c.err == nil && len(c.reply) != n {
				c.err = fmt.Errorf("%w: %v sent %d of %d bytes", sheep.ErrNetwork, r.view.Nodes[c.node], len(c.reply), n)
			}
			if err = sheep.Worse(err, c.err); c.err == nil {
				r.strips[c.Index] = c.reply
				need--
			}
		case <-hedge.C:
			late++
		case <-ctx.Done():
			return unanswered, context.Cause(ctx)
		}
	}
	return unanswered, nil
}

// startRead makes a call without waiting for this node's disk, which may be the slow one.
// The local call may outlive the client's request, so it does not use that context.
func (r *round) startRead(ctx context.Context, c *call) {
	if c.node == r.view.Self {
		go r.local.Serve(context.Background(), &c.StripRequest, c.reply, c.done)
		return
	}
	r.peers.StartStrip(ctx, r.members[c.node], &c.StripRequest, c.reply, c.done)
}
