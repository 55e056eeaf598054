package inflight

import (
	"sync/atomic"
	"time"
)

// A process that was stopped finds requests in its sockets that came long before it
// reads them. The pulse tells.
const (
	stopped = 3 * scanEvery          // a longer pause between two beats is one of the process
	catchUp = 500 * time.Millisecond // after it: what is read may have come before
)

// A pulse knows when the process has run.
type pulse struct {
	last  atomic.Pointer[time.Time]
	pause atomic.Pointer[pause] // the last one
}

// A pause is a time in which the process did not run.
type pause struct{ from, to time.Time }

// beat takes note that the process runs. One goroutine calls it, every scanEvery.
func (p *pulse) beat(now time.Time) {
	if last := p.last.Load(); last != nil && now.Sub(*last) > stopped {
		p.pause.Store(&pause{*last, now})
	}
	p.last.Store(&now)
}

// earliest returns when a request that is read now may have reached this machine, at
// the earliest, as far as stops of the process matter.
func (p *pulse) earliest(now time.Time) time.Time {
	if last := p.last.Load(); last != nil && now.Sub(*last) > stopped {
		return *last // the next beat has yet to tell
	}
	if s := p.pause.Load(); s != nil && now.Sub(s.to) < catchUp {
		return s.from
	}
	return now
}
