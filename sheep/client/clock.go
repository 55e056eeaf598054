package client

import (
	"sync"
	"time"
)

// A clock gives a lower bound of another sheep's clock. The quickest answer so far gives
// the tightest bound.
type clock struct {
	mu       sync.Mutex
	observed time.Time     // guarded by mu; when an answer came
	theirs   time.Duration // guarded by mu; what their clock showed then, or less
}

// drift bounds the rate difference of two clocks as 1/drift, far above that of real
// ones.
const drift = 1000

// observe records a time that the other sheep has just sent.
func (c *clock) observe(theirs time.Duration) {
	now := time.Now()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.observed.IsZero() || theirs > c.at(now) {
		c.observed, c.theirs = now, theirs
	}
}

// earliest returns a lower bound of the other clock at the local time t.
func (c *clock) earliest(t time.Time) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.at(t)
}

func (c *clock) at(t time.Time) time.Duration {
	since := t.Sub(c.observed)
	return c.theirs + since - since.Abs()/drift
}
