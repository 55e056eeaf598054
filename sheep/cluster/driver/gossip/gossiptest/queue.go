package gossiptest

import (
	"math/rand/v2"
	"time"
)

// maxLatency bounds the random time that traffic takes from one host to another.
const maxLatency = 500 * time.Microsecond

// A queue holds what is on its way to one reader. The network's mutex guards it.
type queue[T any] struct {
	items  []timed[T]
	reader waiter
}

type timed[T any] struct {
	value T
	due   time.Time
}

// push adds v, which arrives after a random latency and after all earlier values.
func (q *queue[T]) push(v T) {
	q.items = append(q.items, timed[T]{v, time.Now().Add(rand.N(maxLatency))})
	if len(q.items) == 1 {
		q.reader.wakeAt(q.items[0].due)
	}
}

// peek returns the first value if it has arrived. Otherwise it returns nil, and the reader
// wakes when it has.
func (q *queue[T]) peek() *T {
	if len(q.items) == 0 {
		return nil
	}
	if due := q.items[0].due; due.After(time.Now()) {
		q.reader.wakeAt(due)
		return nil
	}
	return &q.items[0].value
}

// pop removes the first value.
func (q *queue[T]) pop() { q.items = q.items[1:] }

// A waiter lets one goroutine at a time wait for the network. The network's mutex guards it.
type waiter struct {
	timer *time.Timer
	alarm time.Time // when the timer fires; zero after it has woken the goroutine
}

// wakeAt ends the current or the next wait at t or earlier.
func (w *waiter) wakeAt(t time.Time) {
	switch {
	case w.timer == nil:
		w.timer = time.NewTimer(time.Until(t))
	case w.alarm.IsZero() || t.Before(w.alarm):
		w.timer.Reset(time.Until(t))
	default:
		return
	}
	w.alarm = t
}

// wake ends the current or the next wait at once.
func (w *waiter) wake() { w.wakeAt(time.Now()) }

// wait releases the mutex of n until the alarm, a change of n, or the close of done.
func (w *waiter) wait(n *Network, done <-chan struct{}) {
	if w.timer == nil {
		w.timer = time.NewTimer(time.Hour)
		w.timer.Stop()
	}
	fired, changed := w.timer.C, n.changed
	n.mu.Unlock()
	select {
	case <-fired:
	case <-changed:
	case <-done:
	}
	n.mu.Lock()
	w.alarm = time.Time{}
}
