package journal

import (
	"sync"
	"time"
)

// A serializer runs the journal's writes, or its syncs, one at a time. After a failure it runs none.
type serializer struct {
	mu  sync.Mutex
	err error // guarded by mu

	clock     sync.Mutex
	busySince time.Time // guarded by clock; zero unless the serializer waits for the disk
}

func (s *serializer) do(call func() error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err == nil {
		s.setBusy(true)
		s.err = call()
		s.setBusy(false)
	}
	return s.err
}

func (s *serializer) setBusy(busy bool) {
	s.clock.Lock()
	defer s.clock.Unlock()
	if s.busySince = (time.Time{}); busy {
		s.busySince = time.Now()
	}
}

func (s *serializer) stalled() time.Duration {
	s.clock.Lock()
	defer s.clock.Unlock()
	if s.busySince.IsZero() {
		return 0
	}
	return time.Since(s.busySince)
}
