package fanout

import (
	"errors"
	"sync"
	"sync/atomic"

	"sheepdog/gateway/inflight"
	"sheepdog/sheep"
)

// A group waits for the answers of the copies of one write.
type group struct {
	pending  atomic.Int32
	answers  []func(error) // those of the copies, made once
	answered chan struct{}

	request *inflight.Request // whose write it is; set before anybody is asked
	round   uint32            // of that request; set with it

	mu      sync.Mutex
	err     error  // the one that decides so far; guarded by mu
	stale   uint32 // a bit for each that says that its copy is not current; guarded by mu
	missing uint32 // a bit for each holder without a copy; guarded by mu
}

// group returns a group that nobody uses, for n copies.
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

// wait returns who has said that its copy is not current, or that it has none, and
// the error that decides of the others, once all answers are there.
func (g *group) wait() (stale, missing uint32, err error) {
	<-g.answered
	stale, missing, err = g.stale, g.missing, g.err
	g.stale, g.missing, g.err, g.request = 0, 0, nil, nil
	return stale, missing, err
}
