package nbd

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"sheepdog/sheep/rpc/wire"
)

// errGone is the cause with which Client.Present ends after a disconnection.
var errGone = errors.New("the client has gone")

// A presence tells requests whether their client still waits for them.
type presence struct {
	left       atomic.Bool             // the client has sent DISC or closed its socket
	short      context.Context         // ends when the client has gone
	long       context.Context         // also ends when the server drains
	end        context.CancelCauseFunc // ends both contexts
	endForLong context.CancelCauseFunc
}

func (p *presence) begin(ctx context.Context) {
	p.short, p.end = context.WithCancelCause(ctx)
	p.long, p.endForLong = context.WithCancelCause(p.short)
}

// gone records that the client has gone.
func (p *presence) gone() { p.end(errGone) }

// of is block.Client.Present. A request of 4 GiB or more also stops when the server
// begins to drain.
func (p *presence) of(n uint64) context.Context {
	if n > maxCompact {
		return p.long
	}
	return p.short
}

// isLong reports whether a request has a range that only extended headers can name.
func (h header) isLong() bool { return h.length > maxCompact }

// watchClient polls for a hang-up until stop is called. The reader needs that while it
// waits for memory or a worker, because it cannot read EOF then.
func (c *conn) watchClient() (stop func()) {
	done := make(chan struct{})
	c.reader.successors.Go(func() {
		t := time.NewTicker(pollInterval)
		defer t.Stop()
		for {
			select {
			case <-done:
				return
			case <-t.C:
			}
			if wire.HungUp(c.raw) {
				c.presence.gone()
			}
		}
	})
	return func() { close(done) }
}
