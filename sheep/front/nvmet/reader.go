package nvmet

import (
	"context"

	"sheepdog/sheep/rpc/wire"
)

// commandCost is what a command takes of the budget beside its data. A full queue of them stays
// far below the allowance of a wire.Budget, so commands that wait for the reader cannot stop it.
const commandCost = 256

// A reader reads the PDUs of a queue. One goroutine at a time owns it.
type reader struct {
	q      *queue
	in     *wire.Reader
	queued bool // completions wait in the queue's writer

	latency [opRead + 1]wire.Latency // of small writes and reads, by opcode
	inline  wire.Inline
	last    chan error // of capacity 1; what the last reading goroutine has ended with
}

func (rd *reader) init(q *queue) {
	rd.q, rd.in, rd.last = q, wire.NewReader(q.nc, &q.srv.buffers), make(chan error, 1)
	rd.inline.TakeOver = rd.takeOver
}

// run reads until the connection ends. Inline commands may still run when it returns; they count
// as workers.
func (rd *reader) run() error {
	defer rd.in.Close()
	b, err := rd.in.Next(initSize)
	if err != nil {
		return err
	}
	if rd.q.format, err = decodeInit(b); err != nil {
		return err
	}
	rd.q.out.Append(rd.q.format.appendInit(nil), nil)
	rd.takeOver()
	return <-rd.last
}

// takeOver starts a goroutine that reads. Its predecessor, if any, is stuck in a command.
func (rd *reader) takeOver() {
	rd.latency[opWrite].Reset()
	rd.latency[opRead].Reset()
	rd.q.workers.Go(func() {
		rd.flush()
		err := rd.next()
		for err == nil {
			err = rd.next()
		}
		if err != wire.ErrTakenOver {
			rd.last <- err
		}
	})
}

// flush sends the completions of inline commands.
func (rd *reader) flush() {
	if rd.queued {
		rd.queued = false
		rd.q.out.Uncork()
	}
}

// expect flushes if the next n bytes have yet to arrive. The host may wait for a completion
// before it sends them.
func (rd *reader) expect(n int) {
	if rd.in.Buffered() < n {
		rd.flush()
	}
}

// next reads one PDU.
func (rd *reader) next() error {
	q := rd.q
	rd.expect(commonSize)
	b, err := rd.in.Peek(commonSize)
	if err != nil {
		return err
	}
	p, err := q.format.decodeFrame(b)
	if err != nil {
		return err
	}
	rd.expect(p.length())
	if b, err = rd.in.Next(p.header + p.headerDigest + p.pad); err != nil {
		return err
	}
	switch header := b[:p.header]; {
	case !matches(b[p.header:][:p.headerDigest], header):
		return &violation{badHeaderDigest, 0, "a header has a wrong digest"}
	case q.ctx.Err() != nil:
		return context.Cause(q.ctx) // the host has given up what is still in the buffer
	case p.kind == pduHostData:
		return rd.data(p, header)
	default:
		return rd.command(p, command(header[commonSize:]))
	}
}

// command reads the rest of a capsule, and starts its command.
func (rd *reader) command(p frame, cmd command) error {
	q := rd.q
	if q.delivery.Open() {
		rd.flush()
		q.delivery.Collect()
	}
	if n := q.outstanding.Add(1); n > int64(q.size.Load()) || n > 1 && q.controller.Load() == nil {
		return &violation{badSequence, 0, "more commands than the queue has entries"}
	}
	q.received.Add(1)
	cost := int64(commandCost)
	if p.data > 0 {
		cost += wire.BufferSize(p.data)
	}
	if !q.capsules.tryTake(cost) {
		if rd.flush(); !q.capsules.take(cost, q.ctx.Done()) {
			return context.Cause(q.ctx)
		}
	}
	r := q.srv.requests.Get().(*request)
	r.q, r.cmd, r.capsuleCost = q, cmd, cost
	if p.data > 0 {
		r.buf = q.srv.buffers.Get(p.data)
		if err := rd.payload(p, r, r.buf.B); err != nil {
			r.Sent(err)
			return err
		}
	}
	return rd.dispatch(r)
}

// dispatch runs r here if it is likely to take less time than handing it to a worker.
func (rd *reader) dispatch(r *request) error {
	if !r.small() || !rd.latency[r.cmd.opcode()].Quick(rd.in.Buffered() == 0) {
		rd.flush()
		rd.q.hand(r)
		return nil
	}
	err := rd.inline.Run(r.runInline)
	if r.complete(r.outcome, err == nil); err == nil {
		rd.queued = true
	}
	return err
}

// data reads a part of the data that a command has asked for. See transferFields for its header.
func (rd *reader) data(p frame, header []byte) error {
	r := rd.q.awaited.get(le.Uint16(header[10:]))
	switch {
	case r == nil:
		return &violation{badField, 10, "data that no command has asked for"}
	case le.Uint16(header[8:]) != r.cmd.id():
		return &violation{badField, 8, "data for another command than its tag says"}
	case le.Uint32(header[16:]) != uint32(p.data):
		return &violation{badField, 16, "two lengths of data"}
	case le.Uint32(header[12:]) != uint32(r.got) || p.data > len(r.buf.B)-r.got:
		return &violation{badRange, 0, "data out of order, or beyond the end of its command"}
	}
	if err := rd.payload(p, r, r.buf.B[r.got:][:p.data]); err != nil {
		return err
	}
	if r.got += p.data; r.got == len(r.buf.B) {
		rd.q.awaited.finish(r)
	}
	return nil
}

// payload reads the data of a PDU of r. A wrong digest fails only that command.
func (rd *reader) payload(p frame, r *request, into []byte) error {
	if err := rd.in.ReadFull(into); err != nil || p.dataDigest == 0 {
		return err
	}
	digest, err := rd.in.Next(digestSize)
	r.corrupt = r.corrupt || err == nil && !matches(digest, into)
	return err
}
