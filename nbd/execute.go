package nbd

import (
	"fmt"
	"io"
	"time"

	"sheepdog/sheep/base/block"
)

// run carries out a request that has been checked, and makes its reply.
func (r *request) run() {
	defer r.span.Release()
	if !r.checkRange() {
		return
	}
	dev, ctx := r.c.dev, r.c.ctx
	var err error
	switch r.cmd {
	case cmdRead:
		r.read()
		return
	case cmdWrite:
		start := time.Now()
		err = dev.Write(ctx, r.buf.B, r.off, r.flags&cmdFUA != 0)
		r.c.took(r.header, time.Since(start))
		r.c.srv.buffers.Put(r.buf)
		r.buf = nil
	case cmdFlush:
		if err = dev.Flush(ctx); err != nil {
			r.ackOnDelivery(err)
		}
	case cmdTrim, cmdWriteZeroes:
		opt := block.ZeroOptions{
			Durable: r.flags&cmdFUA != 0, KeepAllocated: r.flags&cmdNoHole != 0, Reclaim: r.cmd == cmdTrim, Fast: r.flags&cmdFastZero != 0,
		}
		err = dev.Zero(ctx, r.off, r.length, opt)
		r.allocated = err == nil && opt.KeepAllocated
	case cmdCache: // a hint, which no Device needs
	case cmdBlockStatus:
		r.blockStatus()
		return
	}
	if err != nil {
		r.failed(err)
		return
	}
	r.done()
}

// ackOnDelivery arranges for Acked(err) when the client has received the reply.
func (r *request) ackOnDelivery(err error) {
	dev := r.c.dev
	r.onSent = r.c.delivery.Expect(func() { dev.Acked(err) })
}

// sparseRead is the length from which reads look for holes first.
const sparseRead = 32 << 10

// read has all data before it builds the reply. A simple reply cannot report an error once
// its header is sent.
func (r *request) read() {
	c, n := r.c, int(r.length)
	start := time.Now()
	if c.info.CheapExtents && c.opts.structured && n >= sparseRead && r.flags&cmdDF == 0 {
		if err := r.collectExtents(r.off, uint64(n), maxChunks); err != nil {
			r.failed(err)
			return
		}
		if r.sparse() {
			return
		}
	}
	r.buf = c.srv.buffers.Get(n)
	if err := c.dev.Read(c.ctx, r.buf.B, r.off); err != nil {
		r.failed(err)
		return
	}
	c.took(r.header, time.Since(start))
	if c.opts.structured {
		r.data()
	} else {
		r.simple(0)
		r.pieces = append(r.pieces, r.buf.B)
	}
}

// sparse answers a read with chunks of data and holes. It returns false, without a
// reply, if r.extents has no hole.
func (r *request) sparse() bool {
	chunks := r.extents[:0] // merges what is the same for a reader, in place
	holes := false
	for _, e := range r.extents {
		e.state &= stateZero
		holes = holes || e.state != 0
		if k := len(chunks); k > 0 && chunks[k-1].state == e.state {
			chunks[k-1].length += e.length
			continue
		}
		chunks = append(chunks, e)
	}
	if !holes {
		return false
	}
	if rest := r.length - r.covered; rest > 0 {
		chunks = append(chunks, extent{length: rest}) // beyond the collected extents
	}
	r.extents = chunks
	c := r.c
	r.buf = c.srv.buffers.Get(int(r.length))
	p, off := r.buf.B, r.off
	for _, e := range chunks {
		if e.state == 0 {
			if err := c.dev.Read(c.ctx, p[:e.length], off); err != nil {
				r.failed(err)
				return true
			}
		}
		p, off = p[e.length:], off+e.length
	}
	r.chunks(chunks)
	return true
}

// collectExtents collects up to most extents of n bytes from off. They may cover less than
// n bytes; r.covered says how many.
func (r *request) collectExtents(off, n uint64, most int) error {
	r.extents, r.covered, r.limit, r.most, r.ended = r.extents[:0], 0, n, most, 0
	if err := r.c.dev.Extents(r.c.ctx, off, n, r.collect); err != nil {
		return err
	}
	if len(r.extents) == 0 {
		return fmt.Errorf("no extents at %d: %w", off, io.ErrUnexpectedEOF)
	}
	return nil
}

// addExtent is the callback for Device.Extents. It merges neighbours of equal state.
func (r *request) addExtent(length uint64, e block.Extent) bool {
	state := stateOf(e)
	length = min(length, r.limit-r.covered)
	switch k := len(r.extents); {
	case length == 0:
		return r.covered < r.limit
	case k > 0 && r.extents[k-1].state == state:
		r.extents[k-1].length += length
	case k == r.most, k > 0 && r.flags&cmdReqOne != 0 && r.endsAll(state):
		return false
	default:
		r.extents = append(r.extents, extent{length, state})
	}
	r.covered += length
	return r.covered < r.limit
}

// endsAll reports whether an extent with state ends the first range in every requested
// context.
func (r *request) endsAll(state extentState) bool {
	for i, m := range allContexts {
		if m.status(state) != m.status(r.extents[0].state) {
			r.ended |= 1 << i
		}
	}
	return r.ended&r.contexts == r.contexts
}

// blockStatus answers what is known about a range, in each context chosen.
func (r *request) blockStatus() {
	if err := r.collectExtents(r.off, r.length, maxExtents); err != nil {
		r.failed(err)
		return
	}
	r.status()
}
