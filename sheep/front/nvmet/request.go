package nvmet

import (
	"errors"
	"time"

	"sheepdog/sheep/rpc/wire"
)

var errStalled = errors.New("the host has stalled within the data of a command")

// A request is a command from its arrival until its completion has left.
type request struct {
	progress

	// These outlast the command.
	arrived   chan bool   // of capacity 1; see awaited
	stall     *time.Timer // of the wait for arrived; nil before the first
	runInline func()      // sets outcome
	scratch   [256]byte   // for the headers of the reply
}

// progress is the state of one command.
type progress struct {
	q   *queue
	cmd command

	buf     *wire.Buffer // the data, in either direction; nil if there is none yet
	got     int          // bytes of buf that have come after an R2T
	corrupt bool         // some data had a wrong digest
	replies bool         // buf is for the host

	capsuleCost, transferCost int64 // bytes of the budgets

	outcome status      // of an inline command
	result  uint64      // the first two words of the completion
	onSent  func(error) // may be nil
}

func newRequest() *request {
	r := &request{arrived: make(chan bool, 1)}
	r.runInline = func() { r.outcome = r.execute() }
	return r
}

// small reports whether r is a read or a write that may run inline.
func (r *request) small() bool {
	op, c := r.cmd.opcode(), r.q.controller.Load()
	return c != nil && r.q.id != 0 && r.cmd.length() <= maxCapsule && !r.cmd.durable() &&
		(op == opRead || op == opWrite && r.buf != nil) && !c.ns.Limited()
}

// execute carries out the command.
func (r *request) execute() status {
	const fused = 3
	switch c := r.q.controller.Load(); {
	case r.cmd[1]&fused != 0:
		return invalidField
	case r.cmd.opcode() == opFabrics:
		return r.fabrics(c)
	case c == nil:
		return r.q.premature()
	case !c.ready():
		return outOfSequence
	case r.q.id == 0:
		return c.administer(r)
	default:
		return c.perform(r)
	}
}

// receive returns the data of the command, which must have n bytes. It asks the host for data that
// was not in the capsule.
func (r *request) receive(n uint64) ([]byte, status) {
	switch where := r.cmd[39]; {
	case r.cmd.length() != n || n == 0 || n > maxTransfer:
		return nil, invalidLength
	case where == inCapsule && le.Uint64(r.cmd[24:]) != 0:
		return nil, invalidOffset
	case where == inCapsule && (r.buf == nil || uint64(len(r.buf.B)) != n):
		return nil, invalidLength
	case where == inCapsule:
	case where != inTransport || r.buf != nil:
		return nil, invalidDataKind
	case !r.allocate(int(n)) || !r.solicit():
		return nil, abandoned
	}
	if r.corrupt {
		return nil, transportError
	}
	return r.buf.B, success
}

// allocate waits for a buffer of n bytes. It returns false if the connection ends first.
func (r *request) allocate(n int) bool {
	cost := wire.BufferSize(n)
	if !r.q.transfers.take(cost, r.q.ctx.Done()) {
		return false
	}
	r.transferCost, r.buf = cost, r.q.srv.buffers.Get(n)
	return true
}

// solicit asks the host to fill the buffer, and reports whether it has.
func (r *request) solicit() bool {
	q, id := r.q, r.cmd.id()
	ready := q.format.appendHeader(r.scratch[:0], pduReady, transferFields(id, id, len(r.buf.B)), 0)
	if !q.awaited.add(r) {
		return false
	}
	q.out.Append(ready, nil)
	if r.stall == nil {
		r.stall = time.NewTimer(stallTimeout)
	}
	r.stall.Reset(stallTimeout)
	defer r.stall.Stop()
	select {
	case ok := <-r.arrived:
		return ok
	case <-r.stall.C:
		q.cut(errStalled)
		<-r.arrived
		return false
	}
}

// reply returns the buffer for the n bytes that the command returns. Its content is arbitrary.
func (r *request) reply(n uint64) ([]byte, status) {
	switch {
	case r.cmd[39] != inTransport || r.buf != nil:
		return nil, invalidDataKind
	case r.cmd.length() != n || n == 0 || n > maxTransfer:
		return nil, invalidLength
	case !r.allocate(int(n)):
		return nil, abandoned
	}
	r.replies = true
	return r.buf.B, success
}

// blankReply is reply with a buffer of zeroes.
func (r *request) blankReply(n uint64) ([]byte, status) {
	p, s := r.reply(n)
	clear(p)
	return p, s
}

// releaseData gives back the memory of the data.
func (r *request) releaseData() {
	r.q.srv.buffers.Put(r.buf)
	r.q.transfers.put(r.transferCost)
	r.q.capsules.put(r.capsuleCost - commandCost)
	r.buf, r.transferCost, r.capsuleCost = nil, 0, commandCost
}

// complete sends the reply, and so ends r. With more, it may wait for the reader's next flush.
//
//	offset  size  field of the completion
//	     0     8  result
//	     8     2  head of the submission queue
//	    10     2  id of the queue
//	    12     2  id of the command
//	    14     2  status
func (r *request) complete(s status, more bool) {
	q, f := r.q, r.q.format
	if s == abandoned {
		q.cut(errAbandoned)
		r.Sent(errAbandoned)
		return
	}
	var completion [16]byte
	le.PutUint64(completion[0:], r.result)
	le.PutUint16(completion[8:], uint16(q.received.Load()%q.size.Load()))
	le.PutUint16(completion[10:], q.id)
	le.PutUint16(completion[12:], r.cmd.id())
	le.PutUint16(completion[14:], s.field())
	var head, data []byte
	tail := r.scratch[:0]
	if s == success && r.replies {
		data = r.buf.B
		head = f.appendHeader(tail, pduTargetData, transferFields(r.cmd.id(), 0, len(data)), len(data))
		tail = f.appendDigest(head[len(head):], flagDataDigest, data)
	}
	tail = f.appendHeader(tail, pduResponse, completion, 0)
	q.outstanding.Add(-1)
	if more {
		q.out.Queue(head, r, data, tail)
	} else {
		q.out.Append(head, r, data, tail)
	}
}

var errAbandoned = errors.New("this target cannot finish a command, and the host has to repeat it")

// Sent implements wire.Sent: the reply has left, or never will.
func (r *request) Sent(err error) {
	q := r.q
	if r.onSent != nil {
		r.onSent(err)
	}
	r.releaseData()
	q.capsules.put(commandCost)
	r.progress = progress{}
	q.srv.requests.Put(r)
}
