package fanout

import (
	"errors"
	"sync"
	"sync/atomic"

	"sheepdog/sheep"
	"sheepdog/sheep/base/inflight"
)

// A group collects the holders' answers to one write. Groups are pooled with their
// callbacks, so a write allocates nothing.
type group struct {
	pending  atomic.Int32
	answers  []func(error) // the callback of the k-th holder
	answered chan struct{}

	request *inflight.Request // set before the first holder is asked
	round   uint32            // of that request; set with it

	mu      sync.Mutex
	err     error  // guarded by mu; the worst of the other errors
	stale   uint32 // guarded by mu; bit k: holder k answered ErrStaleCopy
	missing uint32 // guarded by mu; bit k: holder k answered ErrNoObject
}

// group returns an idle group that expects n answers.
func (f *Fanout) group(n int) *group {
	g, ok := f.groups.Get().(*group)
	if !ok {
		g = &group{answered: make(chan struct{}, 1)}
	}
	g.expect(n)
	return g
}

// expect prepares g for n answers.
func (g *group) expect(n int) {
	for k := len(g.answers); k < n; k++ {
		g.answers = append(g.answers, func(err error) { g.done(k, err) })
	}
	g.pending.Store(int32(n))
}

// done records the answer of holder k. It may run on a connection's reader, so it never
// waits.
func (g *group) done(k int, err error) {
	g.request.Answered(g.round, k)
	if err != nil {
		g.mu.Lock()
		switch {
		case errors.Is(err, sheep.ErrStaleCopy):
			g.stale |= 1 << k
		case errors.Is(err, sheep.ErrNoObject):
			g.missing |= 1 << k
		default:
			g.err = sheep.Worse(g.err, err)
		}
		g.mu.Unlock()
	}
	if g.pending.Add(-1) == 0 {
		g.answered <- struct{}{}
	}
}

// wait returns the result once all holders have answered, and resets g. It ignores the
// request's context, because the holders use the write's data until they answer.
func (g *group) wait() (stale, missing uint32, err error) {
	<-g.answered
	stale, missing, err = g.stale, g.missing, g.err
	g.stale, g.missing, g.err, g.request = 0, 0, nil, nil
	return stale, missing, err
}
