// Package wait has the ways in which goroutines wait for time and for each other.
//
// Sleep and Backoff pause until a context ends. Signal wakes one goroutine that runs a loop,
// and Each waits for a bounded number of calls. Mutexes lets one goroutine at a time work on a
// key. All of them work under testing/synctest.
package wait

import (
	"context"
	"time"
)

// Sleep pauses for d. It returns the cause if ctx ends first.
func Sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// A Backoff gives the pauses between the attempts of one loop. They double from First to Max.
type Backoff struct {
	First, Max time.Duration

	last time.Duration
}

// Next returns the next pause.
func (b *Backoff) Next() time.Duration {
	b.last = min(max(2*b.last, b.First), b.Max)
	return b.last
}

// Reset makes the next pause the first one again.
func (b *Backoff) Reset() { b.last = 0 }

// Sleep takes the next pause. It returns the cause if ctx ends first.
func (b *Backoff) Sleep(ctx context.Context) error { return b.SleepUntil(ctx, nil) }

// SleepUntil is Sleep, but an event that may let the next attempt succeed ends the pause
// early. Such a pause does not count, so the next one is no longer.
func (b *Backoff) SleepUntil(ctx context.Context, event <-chan struct{}) error {
	before := b.last
	select {
	case <-time.After(b.Next()):
	case <-event:
		b.last = before
	case <-ctx.Done():
	}
	return context.Cause(ctx)
}

// Signal wakes the receiver of c, which must have a capacity of one. It never blocks:
// signals that come while the receiver is busy become one.
func Signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
