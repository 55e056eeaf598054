package nbd

import (
	"context"
	"errors"
	"net"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// errGone is the cause of the end of what nobody waits for any more.
var errGone = errors.New("the client has gone")

// withClient sets the contexts of the connection's device calls, derived from ctx.
func (c *conn) withClient(ctx context.Context) {
	client, gone := context.WithCancelCause(ctx)
	c.patient, c.hurry = context.WithCancelCause(client)
	c.ctx, c.short, c.long, c.gone = ctx, ctx, ctx, gone
	if hook := c.srv.cfg.CallContext; hook != nil {
		c.short, c.long = hook(ctx, client), hook(ctx, c.patient)
	}
}

// isLong reports whether a request has a range that only extended headers can name.
func (h header) isLong() bool { return h.length > maxCompact }

// context returns the context of the device calls of r.
func (r *request) context() context.Context {
	if r.isLong() {
		return r.c.long
	}
	return r.c.short
}

// watchClient looks, until stop is called, whether the client has hung up, and lets its
// requests know. The reader calls it before it waits for requests in flight, when it
// cannot read the end of the connection.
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
			if hungUp(c.raw) {
				c.gone(errGone)
			}
		}
	})
	return func() { close(done) }
}

// hungUp reports whether the other end of nc will send no more.
func hungUp(nc net.Conn) (hung bool) {
	sc, ok := nc.(syscall.Conn)
	if !ok {
		return false
	}
	raw, err := sc.SyscallConn()
	if err != nil {
		return false
	}
	raw.Control(func(fd uintptr) {
		n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLRDHUP}}, 0)
		hung = err == nil && n > 0
	})
	return hung
}
