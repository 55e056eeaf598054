package nbd

import (
	"context"
	"errors"
	"time"

	"sheepdog/sheep/rpc/wire"
)

// errGone is the cause with which Client.Present ends after a disconnection.
var errGone = errors.New("the client has gone")

// presentFor is block.Client.Present. A request of 4 GiB or more also stops when the server
// begins to drain.
func (c *conn) presentFor(n uint64) context.Context {
	if n > maxCompact {
		return c.presentLong
	}
	return c.present
}

// isLong reports whether a request has a range that only extended headers can name.
func (h header) isLong() bool { return h.length > maxCompact }

// watchClient polls for a hang-up until stop is called. The reader needs that while it
// waits for memory or a worker, because it cannot read EOF then.
func (c *conn) watchClient() (stop func()) {
	done := make(chan struct{})
	c.readers.Go(func() {
		t := time.NewTicker(pollInterval)
		defer t.Stop()
		for {
			select {
			case <-done:
				return
			case <-t.C:
			}
			if wire.HungUp(c.raw) {
				c.gone(errGone)
			}
		}
	})
	return func() { close(done) }
}
