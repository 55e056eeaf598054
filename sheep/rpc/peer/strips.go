package peer

import (
	"context"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
)

// StartStrip sends a PEER_STRIP request. It calls done once with the reply, which is a
// prefix of into; done must not block. The caller leaves the request's data and into
// alone until then.
func (p *Peers) StartStrip(ctx context.Context, to Peer, req *proto.StripRequest, into []byte, done func([]byte, error)) {
	conn, err := p.conn(ctx, to)
	if err != nil {
		done(nil, err)
		return
	}
	c, ok := p.strips.Get().(*stripCall)
	if !ok {
		c = &stripCall{peers: p}
		c.answer = c.end
	}
	c.epoch, c.done = req.Ref.Epoch, done
	if req.Sparse {
		c.done = unpacking(into, done)
	}
	c.payload = [2][]byte{req.AppendPrefix(c.prefix[:0]), req.Write.Data}
	conn.Start(req.Header(len(into)), c.payload[:], into, c.answer)
}

// unpacking returns a function that fills the holes of a reply in, and then calls done.
func unpacking(into []byte, done func([]byte, error)) func([]byte, error) {
	return func(reply []byte, err error) {
		if err == nil && proto.UnpackSparse(into, len(reply)) == nil {
			reply = into
		}
		done(reply, err)
	}
}

// A stripCall is the reusable memory of one request.
type stripCall struct {
	peers   *Peers
	epoch   sheep.Epoch
	done    func([]byte, error)
	prefix  [proto.StripPrefixSize]byte
	payload [2][]byte
	answer  func(proto.Response, []byte, error) // c.end, bound once
}

func (c *stripCall) end(resp proto.Response, data []byte, err error) {
	done, err := c.done, outcome(resp, err, c.epoch)
	c.done, c.payload[1] = nil, nil
	c.peers.strips.Put(c)
	done(data, err)
}
