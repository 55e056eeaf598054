package native

import (
	"time"

	"sheepdog/sheep/rpc/wire"
)

// hangupPoll is how often a connection that is not being read is polled for a hang-up.
const hangupPoll = 100 * time.Millisecond

// watchClient polls for a hang-up until stop is called. The reading goroutine uses it
// while it waits for memory and cannot see the end of the stream. A client that has hung
// up repeats its changes elsewhere, so those that wait here must be cancelled.
func (c *conn) watchClient() (stop func()) {
	if c.watch == nil {
		c.watch = time.AfterFunc(time.Hour, c.pollHangup)
	}
	c.waits.Store(true)
	c.watch.Reset(hangupPoll)
	return func() {
		c.waits.Store(false)
		c.watch.Stop()
		c.pollHangup() // buffered requests may precede a hang-up
	}
}

// pollHangup cancels the client's waiting changes if it has hung up.
func (c *conn) pollHangup() {
	switch {
	case wire.HungUp(c.nc):
		c.gone(errGone)
	case c.waits.Load():
		c.watch.Reset(hangupPoll)
	}
}
