package replica

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"sheepdog/sheep/base/wait"
)

// How background work gives way.
const (
	busyRate   = 50                     // requests per second that make a node busy
	busyWindow = 100 * time.Millisecond // shortest period over which the rate is measured
	busyMemory = time.Second            // an older measurement is void
	maxPause   = 400 * time.Millisecond // longest pause after a step
)

// A throttle makes background work give way to clients. While the node is busy, steps run
// one at a time. Each then pauses for twice its duration.
type throttle struct {
	served atomic.Uint64 // requests of clients so far
	slot   chan struct{} // semaphore of one; held during a step and its pause

	mu    sync.Mutex
	since time.Time // guarded by mu; the window began
	count uint64    // guarded by mu; served at that time
	busy  bool      // guarded by mu; in the window before

	peerBusy time.Time // guarded by mu; when another node was last known to be busy
}

func newThrottle() *throttle { return &throttle{slot: make(chan struct{}, 1)} }

// isBusy reports whether this node, or a peer of its background work, has served clients
// lately.
func (c *throttle) isBusy(now time.Time) bool {
	if c.serves(now) {
		return true
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return now.Sub(c.peerBusy) < busyMemory
}

// serves reports whether this node has lately served clients.
func (c *throttle) serves(now time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	past := now.Sub(c.since)
	if past < busyWindow {
		return c.busy
	}
	served := c.served.Load()
	c.busy = past < busyMemory && float64(served-c.count) >= busyRate*past.Seconds()
	c.since, c.count = now, served
	return c.busy
}

// NoteRequest counts a request of a client. Background work gives way to these.
func (r *Replica) NoteRequest() { r.throttle.served.Add(1) }

// NoteBusy records that a peer of this node's background work is serving clients.
func (r *Replica) NoteBusy() {
	r.throttle.mu.Lock()
	defer r.throttle.mu.Unlock()
	r.throttle.peerBusy = time.Now()
}

// Background runs fn as one throttled step of background work. It returns the error of fn,
// or the cause of ctx if fn never ran.
func (r *Replica) Background(ctx context.Context, fn func() error) error {
	c := r.throttle
	if !c.isBusy(time.Now()) {
		return fn()
	}
	select {
	case c.slot <- struct{}{}:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	defer func() { <-c.slot }()
	return runAndPause(ctx, fn)
}

// Paced is Background for a step that mostly waits for other nodes and for commits. Such steps
// pause too, but run side by side.
func (r *Replica) Paced(ctx context.Context, fn func() error) error {
	if !r.throttle.isBusy(time.Now()) {
		return fn()
	}
	return runAndPause(ctx, fn)
}

func runAndPause(ctx context.Context, fn func() error) error {
	began := time.Now()
	err := fn()
	_ = wait.Sleep(ctx, min(2*time.Since(began), maxPause)) // the caller meets the end of ctx itself
	return err
}
