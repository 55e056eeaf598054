package nvmet

import (
	"context"
	"sync"
)

// An event is the bit by which a host enables a notice: never renumber.
type event uint32

const (
	namespaceEvent event = 1 << 8
	pathEvent      event = 1 << 11
	directoryEvent event = 1 << 31
)

// notices has the result by which each event completes a request: its type, its information, and
// the log that tells more.
var notices = []struct {
	event  event
	result uint64
}{
	{pathEvent, 2 | 0x03<<8 | logPaths<<16},
	{namespaceEvent, 2 | 0x00<<8 | logChanged<<16},
	{directoryEvent, 2 | 0xf0<<8 | logDiscovery<<16},
}

// probeResult is a vendor's event that means nothing. It serves a round trip when no notice can.
const probeResult = 7 | logProbe<<16

// events completes a host's request for an asynchronous event. A controller allows one such request
// at a time. A notice masks further ones of its kind until the host has read its log.
type events struct {
	mu                       sync.Mutex
	request                  *request        // guarded by mu; nil if the host has none here
	enabled, pending, masked event           // guarded by mu
	unsent, sent             []chan struct{} // guarded by mu; round trips before and after the completion
}

// park takes the host's next request, which ends the round trips that were on their way.
func (e *events) park(r *request) status {
	e.mu.Lock()
	if e.request != nil {
		e.mu.Unlock()
		return tooManyEvents
	}
	for _, done := range e.sent {
		close(done)
	}
	e.request, e.sent = r, nil
	e.deliver()
	return parked
}

// post reports an event.
func (e *events) post(what event) {
	e.mu.Lock()
	e.pending |= what
	e.deliver()
}

// roundTrip reports an event, and returns true when the host has answered a completion that has
// left after this call. It returns false if ctx ends first.
func (e *events) roundTrip(ctx context.Context, what event) bool {
	done := make(chan struct{})
	e.mu.Lock()
	e.pending, e.unsent = e.pending|what, append(e.unsent, done)
	e.deliver()
	select {
	case <-done:
		return true
	case <-ctx.Done():
		return false
	}
}

// deliver completes the request if there is something to tell. It unlocks mu.
func (e *events) deliver() {
	r := e.request
	if r == nil || !e.next(r) {
		e.mu.Unlock()
		return
	}
	e.request, e.sent, e.unsent = nil, e.unsent, nil
	e.mu.Unlock()
	r.complete(success, false)
}

// next makes the next event the result of r, and reports whether there is one. The caller holds mu.
func (e *events) next(r *request) bool {
	for _, n := range notices {
		if e.pending&e.enabled&^e.masked&n.event != 0 {
			e.pending, e.masked, r.result = e.pending&^n.event, e.masked|n.event, n.result
			return true
		}
	}
	r.result = probeResult
	return len(e.unsent) > 0
}

// clear unmasks an event, because the host is about to read its log.
func (e *events) clear(what event) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.pending, e.masked = e.pending&^what, e.masked&^what
}

// enable sets the events that the host wants.
func (e *events) enable(set event) {
	e.mu.Lock()
	e.enabled = set
	e.deliver()
}

// wanted returns what enable has set.
func (e *events) wanted() event {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.enabled
}

// close drops the request of an admin queue that has ended.
func (e *events) close() {
	e.mu.Lock()
	r := e.request
	e.request = nil
	e.mu.Unlock()
	if r != nil {
		r.Sent(errStopped)
	}
}
