package sheepfs

import (
	"context"
	"sync"
)

// A content is what a file shows. It does not change.
type content interface {
	// readAt copies from byte off into p. At the end it returns 0 and no error.
	readAt(ctx context.Context, p []byte, off int64) (int, error)
}

// A text is a content in memory.
type text string

func (t text) readAt(_ context.Context, p []byte, off int64) (int, error) {
	if off >= int64(len(t)) {
		return 0, nil
	}
	return copy(p, t[off:]), nil
}

// appended is a content followed by a text.
type appended struct {
	content
	tail text
}

func (a appended) readAt(ctx context.Context, p []byte, off int64) (int, error) {
	n, err := a.content.readAt(ctx, p, off)
	if n == len(p) || err != nil {
		return n, err
	}
	end, err := a.length(ctx, off+int64(n))
	if err != nil {
		return n, err
	}
	m, err := a.tail.readAt(ctx, p[n:], off+int64(n)-end)
	return n + m, err
}

// length finds the length of the content, which is at most off, by binary search.
func (a appended) length(ctx context.Context, off int64) (int64, error) {
	if t, ok := a.content.(text); ok {
		return int64(len(t)), nil
	}
	var b [1]byte
	low, high := int64(0), off
	for low < high {
		mid := low + (high-low)/2
		n, err := a.content.readAt(ctx, b[:], mid)
		if err != nil {
			return 0, err
		}
		if n > 0 {
			low = mid + 1
		} else {
			high = mid
		}
	}
	return low, nil
}

// A coalescer lets concurrent callers share one computation. A caller joins only a
// computation that starts after its call, so it never gets a stale result.
type coalescer struct {
	mu      sync.Mutex
	running *computation // guarded by mu
	next    *computation // guarded by mu; begins when running has ended
}

// A computation is one run of a coalescer.
type computation struct {
	done    chan struct{} // closed when content and err are set
	content content
	err     error
}

// do returns the result of show. show gets its context from run, so it goes on for the
// other callers when ctx ends.
func (s *coalescer) do(ctx context.Context, run func(func(context.Context)), show func(context.Context) (content, error)) (content, error) {
	s.mu.Lock()
	if s.next == nil {
		s.next = &computation{done: make(chan struct{})}
		if s.running == nil {
			s.start(run, show)
		}
	}
	m := s.next
	if m == nil { // it has just begun, for this caller
		m = s.running
	}
	s.mu.Unlock()
	select {
	case <-m.done:
		return m.content, m.err
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

// start begins the next computation. The caller holds mu.
func (s *coalescer) start(run func(func(context.Context)), show func(context.Context) (content, error)) {
	m := s.next
	s.running, s.next = m, nil
	go run(func(ctx context.Context) {
		m.content, m.err = show(ctx)
		s.mu.Lock()
		defer s.mu.Unlock()
		close(m.done)
		s.running = nil
		if s.next != nil {
			s.start(run, show)
		}
	})
}
