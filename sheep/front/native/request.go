package native

import (
	"context"
	"encoding/binary"
	"errors"
	"net"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/wire"
)

// A Request is a request with its complete payload. The handler calls Reply or Drop
// exactly once, from any goroutine. It must not use the Request afterwards, because the
// server reuses it.
type Request struct {
	Header proto.Header
	Data   []byte // the payload; ends with the request

	// Ctx ends when nobody needs the answer any more. For requests that change
	// something that is when the server gives up, and Caller.Present ends when
	// the client has gone.
	Ctx    context.Context
	Caller sheep.Caller

	// Session is what the server remembers of the connection.
	Session *Session

	conn   *conn
	plan   Plan
	first  bool // of its connection
	cost   int64
	span   *wire.Span   // of a change by QEMU or tgt, or nil
	began  time.Time    // of the service of a small read
	in     *wire.Buffer // under Data
	out    *wire.Buffer // lent by ReplyBuffer
	onSent func(error)  // set by AckOnDelivery; called when the answer has been sent

	measurement measurement

	scratch // of the handlers
}

// ReplyBuffer returns n uninitialized bytes for the reply. They stay valid until the reply
// has been sent. Call it at most once.
func (r *Request) ReplyBuffer(n int) []byte {
	r.out = r.conn.server.buffers.Get(n)
	return r.out.B
}

// reserve takes n more bytes from the budget of r's class, for ReplyBuffer. It may wait.
func (r *Request) reserve(n int) {
	r.conn.server.budgets[r.plan.Class].Take(int64(n), r.conn.holder(r.plan.Class), nil)
	r.account(int64(n))
}

// account adds n to the bytes that r and its connection hold.
func (r *Request) account(n int64) {
	r.cost += n
	r.conn.mu.Lock()
	defer r.conn.mu.Unlock()
	r.conn.bytes += n
}

// Reply answers the request. The server fills in opcode, sequence number, epoch and
// length. data must come from ReplyBuffer, or never change again. Reply omits data that
// the client does not expect.
func (r *Request) Reply(resp proto.Response, data ...[]byte) {
	c := r.conn
	r.span.Release()
	if r.plan.SmallRead {
		c.reader.latency.Note(time.Since(r.began))
	}
	resp.Op = r.Header.Op
	resp.Seq = r.Header.Seq
	resp.Epoch = c.server.handler.Epoch()
	n := 0
	for _, p := range data {
		n += len(p)
	}
	if n > 0 && !r.mayReturn(n) {
		data, n = nil, 0
	}
	if r.measurement.recorder != nil {
		r.record(resp.Result, n)
	}
	resp.DataLen = uint32(n)
	var head [proto.HeaderSize]byte
	c.w.Append(resp.Printable(&r.Header).Append(head[:0]), r, data...)
}

// AckOnDelivery calls sheep.Acked for err when the client has received the answer. The
// handler calls it before it answers with err.
func (r *Request) AckOnDelivery(err error) {
	r.onSent = r.conn.delivery.Expect(func() { sheep.Acked(err) })
}

// Drop ends the request, and its connection, without an answer. It takes the
// place of Reply.
func (r *Request) Drop() {
	r.conn.cut()
	r.span.Release()
	r.Sent(net.ErrClosed)
}

// mayReturn reports whether the client expects n bytes after the response header. Other
// nodes accept any length.
func (r *Request) mayReturn(n int) bool {
	if !r.plan.Class.open() {
		return true
	}
	if r.Header.Flags&proto.FlagWrite != 0 {
		return r.Header.Flags&proto.FlagPiggyback != 0
	}
	return n <= int(r.Header.DataLen)
}

// Sent implements wire.Sent: the answer has left, or never will.
func (r *Request) Sent(err error) {
	c := r.conn
	s := c.server
	if r.onSent != nil {
		r.onSent(err)
	}
	s.buffers.Put(r.in)
	s.buffers.Put(r.out)
	class, cost := r.plan.Class, r.cost
	*r = Request{scratch: scratch{done: r.scratch.done}}
	s.requests.Put(r)
	c.leave(cost)
	s.budgets[class].Put(cost, c.holder(class)) // after leave, because a waiter may depend on its connection's share
}

// dropsInstead reports whether the server closes the connection instead of sending a
// refusal. A guest would take the refusal for a disk error, but repeats its request after
// a reconnect.
//
// That applies to all clients when this node ends. While the node waits to join, it
// applies only to those that redial.
func dropsInstead(h *proto.Header, refusal proto.Result) bool {
	switch refusal {
	case proto.ResultShutdown, proto.ResultKilled, proto.ResultCluster:
		return true
	case proto.ResultWaitForJoin, proto.ResultWaitForFormat:
		return redials(h)
	}
	return false
}

// redials reports whether a request is I/O of QEMU or tgt. These use a connection for one disk
// only, and repeat their requests on a new connection to the same gateway. Other clients state a
// version and fail over by themselves.
func redials(h *proto.Header) bool { return h.Version == 0 || h.Flags&proto.FlagTGT != 0 }

// fail answers with the result for err, or drops the connection if the client should
// repeat the request.
func (r *Request) fail(err error) {
	resp := proto.Response{Result: proto.ResultOf(err)}
	if r.plan.Again && dropsInstead(&r.Header, resp.Result) || r.plan.Class.open() && resp.Result == proto.ResultOvertaken {
		r.conn.server.log.Debug("request abandoned", "op", r.Header.Op, "err", err)
		r.Drop()
		return
	}
	if e, ok := errors.AsType[*sheep.NotOwnerError](err); ok {
		resp.Body = proto.NotOwnerReply{VDI: e.VDI, Owner: e.Owner.Addr}.Body()
	}
	if r.plan.Class.open() {
		resp.Result = resp.Result.ForClient()
	}
	if resp.Result == proto.ResultSystemError || resp.Result == proto.ResultIO {
		r.conn.server.log.Debug("request failed", "op", r.Header.Op, "err", err)
	}
	r.Reply(resp)
}

// finish answers with nothing but the result that stands for err.
func (r *Request) finish(err error) {
	if err != nil {
		r.fail(err)
		return
	}
	r.Reply(proto.Response{})
}

// deny answers a request whose opcode the role permits, but not its content.
func (r *Request) deny() {
	r.conn.logDenial(r.Header.Op)
	r.fail(sheep.ErrDenied)
}

// replyRecord answers with the size bytes that appendTo encodes. It refuses a client that asked
// for fewer.
func (r *Request) replyRecord(size int, appendTo func([]byte) []byte) {
	if int(r.Header.Room()) < size {
		invalid(r)
		return
	}
	r.Reply(proto.Response{}, appendTo(r.ReplyBuffer(size)[:0]))
}

// replyNumber answers with four bytes.
func (r *Request) replyNumber(n uint32) {
	if r.Header.Room() < 4 {
		invalid(r)
		return
	}
	b := r.ReplyBuffer(4)
	binary.LittleEndian.PutUint32(b, n)
	r.Reply(proto.Response{}, b)
}
