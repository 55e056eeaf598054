package native

import (
	"context"
	"time"

	"sheepdog/sheep/rpc/wire"
)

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
