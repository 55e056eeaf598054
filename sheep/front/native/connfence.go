package native

import (
	"context"
	"errors"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/wire"
)

// Another node sends the changes of one class over one connection at a time. If the
// connection breaks, the node repeats the unanswered changes on a new one. This node may
// not have noticed the break. A change from the old connection must not overwrite a later
// one. So the first change on a connection fences the connection before it.

var errReplaced = errors.New("the other sheep has begun another connection")

// A connFence knows the newest connection of each stream.
type connFence struct {
	greeted atomic.Uint64 // connections of other sheep so far

	mu     sync.Mutex
	latest map[stream]*conn // guarded by mu
}

// A stream is the series of connections on which one node sends the changes of one class.
type stream struct {
	from  sheep.Incarnation
	class Class
}

// supersede closes the older of two connections: that of r, and the latest one of its
// stream.
func (f *connFence) supersede(r *Request) {
	p := r.Session.peer.Load()
	if p.leads.Load() {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	at := stream{p.hello.Incarnation, r.plan.Class}
	switch before := f.latest[at]; {
	case before == nil, before == r.conn:
	case before.session.peer.Load().number > p.number:
		r.conn.replaced()
		return
	default:
		before.replaced()
	}
	f.latest[at] = r.conn
	p.leads.Store(true)
}

// forget forgets the connection of s, which has ended.
func (f *connFence) forget(s *Session) {
	f.mu.Lock()
	defer f.mu.Unlock()
	maps.DeleteFunc(f.latest, func(_ stream, c *conn) bool { return &c.session == s })
}

// replaced closes a fenced connection and cancels its waiting changes.
func (c *conn) replaced() {
	c.gone(errReplaced)
	c.cut()
}

// leavingPause delays the closing of a connection whose request is dropped. Without it the
// client would reconnect in a tight loop.
const leavingPause = time.Second

// Retire stops serving clients, and keeps serving other nodes. It answers the requests
// that it has read. Clients repeat the unread ones elsewhere or later. New clients learn
// that the server ends.
//
// Retire returns when all clients have gone. If ctx ends first, it cancels the requests in
// flight without an answer and returns the cause.
func (s *Server) Retire(ctx context.Context) error {
	s.retired.Store(true)
	var clients []*conn
	s.eachConn(func(c *conn) {
		if c.session.peer.Load() == nil {
			c.halt()
			clients = append(clients, c)
		}
	})
	for _, c := range clients {
		select {
		case <-c.done:
		case <-ctx.Done():
			for _, c := range clients {
				c.cut()
				c.abort(errStopped)
			}
			return context.Cause(ctx)
		}
	}
	return nil
}

// leaveUnanswered sends the pending answers and waits for leavingPause.
func (c *conn) leaveUnanswered() {
	c.uncork()
	timer := time.NewTimer(leavingPause)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-c.stop:
	}
}

// hangupPoll is how often a connection that is not being read is polled for a hang-up.
const hangupPoll = 100 * time.Millisecond

// watchClient polls for a hang-up until stop is called. The reading goroutine uses it
// while it waits for memory and cannot see the end of the stream. A client that has hung
// up repeats its changes elsewhere, so those that wait here must be cancelled.
func (c *conn) watchClient() (stop func()) {
	if c.reader.watch == nil {
		c.reader.watch = time.AfterFunc(time.Hour, c.pollHangup)
	}
	c.reader.waits.Store(true)
	c.reader.watch.Reset(hangupPoll)
	return func() {
		c.reader.waits.Store(false)
		c.reader.watch.Stop()
		c.pollHangup() // buffered requests may precede a hang-up
	}
}

// pollHangup cancels the client's waiting changes if it has hung up.
func (c *conn) pollHangup() {
	switch {
	case wire.HungUp(c.nc):
		c.gone(errGone)
	case c.reader.waits.Load():
		c.reader.watch.Reset(hangupPoll)
	}
}
