package wait

import "sync"

// An Event wakes all goroutines that wait for its next occurrence. The zero value is ready.
type Event struct {
	mu   sync.Mutex
	next chan struct{} // guarded by mu; nil if nobody waits
}

// Next returns a channel that is closed at the next Fire. A caller that calls Next before it looks
// at a state misses no change of that state.
func (e *Event) Next() <-chan struct{} {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.next == nil {
		e.next = make(chan struct{})
	}
	return e.next
}

// Fire wakes those that wait. It never blocks.
func (e *Event) Fire() {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.next != nil {
		close(e.next)
		e.next = nil
	}
}
