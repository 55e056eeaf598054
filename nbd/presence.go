package nbd

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"time"

	"sheepdog/sheep/rpc/wire"
)

// errGone is the cause with which Client.Present ends after a disconnection.
var errGone = errors.New("the client has gone")

// A Client is the other end of one connection. Only a Server makes valid Clients.
type Client struct {
	Addr string   // host:port, or "unix"
	Conn net.Conn // as accepted; only to find out who is at the other end
	Name string   // the common name of its certificate, or empty

	left *atomic.Bool

	short, long context.Context
}

// Present returns a context that ends when the client no longer waits for a request of
// n bytes. The client may then repeat the request elsewhere and write newer data. So a
// Device must not begin a change after that; it returns the cause instead.
//
// A Device finishes a change that it has begun, but a request of 4 GiB or more should
// stop between two steps. Its context also ends when the server begins to drain.
func (c Client) Present(n uint64) context.Context {
	if n > maxCompact {
		return c.long
	}
	return c.short
}

// Left reports whether the client itself has ended the connection, by DISC or by closing its
// socket. It is false if the connection has broken, or the server has ended it. A Device may
// call it from Close.
func (c Client) Left() bool { return c.left.Load() }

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
