package nbd

import (
	"io"
	"sync"
	"sync/atomic"
	"time"
)

// pollInterval is how often the server checks on a client that it waits for.
const pollInterval = 2 * time.Second

// A source is the socket as the reading goroutine sees it during transmission. A client
// may be silent between requests for ever, but not within a payload, which holds memory.
type source struct {
	c         *conn
	from      io.Reader // the socket, or TLS over it
	inPayload bool
	limited   bool // the socket has a read deadline of this payload
}

// Read first sends the queued replies: the client may wait for them before it sends more.
func (s *source) Read(p []byte) (int, error) {
	c := s.c
	c.flush()
	if !s.inPayload {
		return s.from.Read(p)
	}
	s.limited = true
	c.limitRead(time.Now().Add(c.srv.cfg.StallTimeout))
	return s.from.Read(p)
}

func (s *source) beginPayload() { s.inPayload = true }

func (s *source) endPayload() {
	if s.limited {
		s.c.limitRead(time.Time{})
	}
	s.inPayload, s.limited = false, false
}

// evictStalled closes the connection for the server's wire.Watchdog.
func (c *conn) evictStalled() {
	c.log.Warn("a stalled nbd client is cut off, because others wait for its memory", "bytes", c.Held())
	c.closing()
	c.raw.Close()
}

// closing gives the client up, before it can notice and go on elsewhere.
func (c *conn) closing() {
	c.closed.Store(true)
	c.presence.gone()
}

// A memory is what the requests of a connection have taken out of the server's budget.
type memory struct {
	held  atomic.Int64 // bytes
	ended atomic.Int64 // bytes given back

	throttled chan struct{} // a semaphore of the requests under the device's limit
	retaking  sync.Mutex    // held by the throttled request that waits for memory
}

// Completed implements wire.Holder.
func (c *conn) Completed() int64 { return c.memory.ended.Load() }

// Source implements wire.Holder.
func (c *conn) Source() string { return c.origin.Name }

// Held implements wire.Holder.
func (c *conn) Held() int64 { return c.memory.held.Load() }

// Awaited tells the wire.Budget whether a later connection waits for this one.
func (c *conn) Awaited() bool { return c.raw.Awaited() }

// reserve takes n bytes out of the server's budget. The wait ends, because the server
// cuts off clients that stall.
func (c *conn) reserve(n int64) {
	if !c.srv.budget.TryTake(n, c) {
		c.flush()
		defer c.watchClient()()
		c.srv.budget.Take(n, c, nil)
	}
	c.memory.held.Add(n)
}

func (c *conn) unreserve(n int64) {
	c.memory.held.Add(-n)
	c.memory.ended.Add(n)
	c.srv.budget.Put(n, c)
}
