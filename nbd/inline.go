package nbd

import (
	"errors"
	"time"
)

// watchdogPeriod is the period of the watchdog for inline requests. The reader reads nothing
// during such a request. If one lasts for a whole period, a new goroutine takes over the
// reading.
const watchdogPeriod = 10 * time.Millisecond

// errTakenOver ends a reader after a takeover. That goroutine must no longer touch the
// reader's fields.
var errTakenOver = errors.New("another goroutine reads now")

// runInline runs a request on the reading goroutine. It returns false if another goroutine
// has taken over meanwhile.
func (c *conn) runInline(r *request) bool {
	inlineSeq := c.inlineSeq.Add(1)
	if !c.watched.Load() {
		c.watched.Store(true)
		c.watch.Reset(watchdogPeriod)
	}
	r.run()
	return c.inlineSeq.CompareAndSwap(inlineSeq, inlineSeq+1)
}

// checkInline is the watchdog. It starts a new reader if the same inline request ran at its
// last tick. It stops ticking on an idle connection.
func (c *conn) checkInline() {
	inlineSeq := c.inlineSeq.Load()
	stuck := inlineSeq%2 == 1 && inlineSeq == c.seen
	active := inlineSeq != c.seen
	c.seen = inlineSeq
	switch {
	case stuck && c.inlineSeq.CompareAndSwap(inlineSeq, inlineSeq+1):
		for i := range c.cost {
			c.cost[i].Store(int64(slowestCount)) // the next ones are for workers
		}
		c.readers.Go(func() {
			c.flush()
			if err := c.read(); err != errTakenOver {
				c.last <- err
			}
		})
		c.watch.Reset(watchdogPeriod)
	case stuck || active:
		c.watch.Reset(watchdogPeriod)
	default:
		c.watched.Store(false)
		if c.inlineSeq.Load() != inlineSeq && c.watched.CompareAndSwap(false, true) {
			c.watch.Reset(watchdogPeriod) // the reader has just begun a request and relies on this timer
		}
	}
}
