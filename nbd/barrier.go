package nbd

import (
	"context"
	"errors"
	"net"
	"os"
	"sync/atomic"

	"sheepdog/sheep/rpc/wire"
)

// A change waits in many places before its device sees it: in the socket, in the buffers of TLS
// and of the reader, for memory, and for a worker. A barrier follows all changes that have arrived
// through these places. Only the reader can tell what has arrived, because any other goroutine
// could look between its read and its next step.

// barriers is the state of a connection's barriers.
type barriers struct {
	asked atomic.Bool // the reader has yet to look at the socket for a barrier

	// The reader owns the fields below. It changes open under reader.limits.
	open   *span // takes the next change; nil until the export is open
	wanted bool  // a barrier waits for the end of open
	due    int   // bytes that the reader must take from the socket before it ends open
}

// A span is the changes between two barriers.
type span struct {
	// pending counts its unfinished changes. It has one more while the span is open, and one more
	// until the span before it is over.
	pending atomic.Int32
	next    *span
	over    <-chan struct{} // also closed when the client has gone, because no change begins then
	end     context.CancelFunc
}

func newSpan(present context.Context, pending int32) *span {
	ctx, end := context.WithCancel(present)
	s := &span{over: ctx.Done(), end: end}
	s.pending.Store(pending)
	return s
}

// release takes one off pending. s may be nil.
func (s *span) release() {
	for ; s != nil && s.pending.Add(-1) == 0; s = s.next {
		s.end()
	}
}

// barrier is block.Client.Barrier.
func (c *conn) barrier() <-chan struct{} {
	c.reader.limits.Lock()
	defer c.reader.limits.Unlock()
	if c.reader.barriers.open == nil {
		return nil
	}
	if !c.reader.ending.Load() { // or else the deadline belongs to the drain
		c.reader.barriers.asked.Store(true)
		c.raw.SetReadDeadline(past) // wakes the reader
	}
	return c.reader.barriers.open.over
}

// allowBarriers opens the first span, before the client learns that it may send requests.
func (c *conn) allowBarriers() {
	c.reader.limits.Lock()
	defer c.reader.limits.Unlock()
	c.reader.barriers.open = newSpan(c.presence.short, 1)
}

// A socket is the connection below TLS and all buffers. So when it is read, the reader has
// dispatched every complete request of the earlier reads.
type socket struct {
	net.Conn
	c *conn
}

func (s socket) Read(p []byte) (int, error) {
	b := &s.c.reader.barriers
	for {
		if b.wanted || b.asked.Load() {
			s.c.advanceBarrier()
		}
		n, err := s.Conn.Read(p)
		b.due -= n
		if n > 0 || !b.asked.Load() || !errors.Is(err, os.ErrDeadlineExceeded) {
			return n, err
		}
	}
}

// advanceBarrier ends the open span if it has all changes that had arrived before the last barrier.
func (c *conn) advanceBarrier() {
	c.reader.limits.Lock()
	defer c.reader.limits.Unlock()
	b := &c.reader.barriers
	if b.asked.Swap(false) {
		b.wanted, b.due = true, wire.Unread(c.raw)
		c.applyLimits()
	}
	if b.due <= 0 {
		ended := b.open
		b.open, b.wanted = newSpan(c.presence.short, 2), false
		ended.next = b.open
		ended.release()
	}
}
