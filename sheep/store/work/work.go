// Package work runs the goroutines of the store's parts.
//
// A Group owns the background jobs of one store, and stops them together. Each runs a short
// task for many items at once, and leaves no goroutine behind.
package work

import (
	"sync"
	"time"

	"sheepdog/sheep/base/wait"
)

// Workers is how many calls Each makes at once. A file system commits so many syncs together.
const Workers = 8

// A Group is a set of background jobs. All methods may be called concurrently.
type Group struct {
	stop chan struct{} // closed by Stop
	jobs sync.WaitGroup
}

// NewGroup returns a group without jobs.
func NewGroup() *Group { return &Group{stop: make(chan struct{})} }

// Go starts job, which must return soon after Stopping is closed.
func (g *Group) Go(job func()) { g.jobs.Go(job) }

// Stopping returns a channel that Stop closes.
func (g *Group) Stopping() <-chan struct{} { return g.stop }

// Stopped reports whether Stop has been called.
func (g *Group) Stopped() bool {
	select {
	case <-g.stop:
		return true
	default:
		return false
	}
}

// Stop returns when all jobs have returned. It may be called once.
func (g *Group) Stop() {
	close(g.stop)
	g.jobs.Wait()
}

// Pause waits, and returns false if the jobs are to stop.
func (g *Group) Pause(period time.Duration) bool {
	select {
	case <-g.stop:
		return false
	case <-time.After(period):
		return true
	}
}

// Each is EachWith for Workers.
func Each[T any](items []T, fn func(T)) { EachWith(Workers, items, fn) }

// EachWith calls fn for all items, for up to so many at once.
func EachWith[T any](workers int, items []T, fn func(T)) {
	_ = wait.Each(items, workers, func(item T) error { fn(item); return nil })
}
