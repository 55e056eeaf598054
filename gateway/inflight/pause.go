package inflight

import (
	"sync/atomic"
	"time"
)

// A process that was stopped finds old requests in its sockets. They must not pass for new
// ones, or they could overwrite newer data.
const (
	minPause    = 3 * scanEvery          // a longer gap between two ticks is a pause
	backlogTime = 500 * time.Millisecond // the process reads old requests for this long after a pause
)

// pauses detects the times in which the process did not run.
type pauses struct {
	last  atomic.Pointer[time.Time]
	pause atomic.Pointer[pause] // the last one
}

// A pause is a time in which the process did not run.
type pause struct{ from, to time.Time }

// tick records that the process runs. One goroutine calls it, every scanEvery.
func (p *pauses) tick(now time.Time) {
	if last := p.last.Load(); last != nil && now.Sub(*last) > minPause {
		p.pause.Store(&pause{*last, now})
	}
	p.last.Store(&now)
}

// earliest returns the arrival time for a request that was read at t. Soon after a pause,
// that is the start of the pause.
func (p *pauses) earliest(t time.Time) time.Time {
	if last := p.last.Load(); last != nil && t.Sub(*last) > minPause {
		return *last // the next tick will record this pause
	}
	if s := p.pause.Load(); s != nil && t.After(s.from) && t.Sub(s.to) < backlogTime {
		return s.from
	}
	return t
}

// backlog returns for how long after now the process may still read requests that it has
// missed during a pause.
func (p *pauses) backlog(now time.Time) time.Duration {
	if p.earliest(now).Before(now) {
		return backlogTime
	}
	return 0
}
