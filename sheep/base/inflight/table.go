package inflight

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"sheepdog/sheep"
)

// shards is the number of lists in a Table. A Request stays in one list, and the pool
// gives it back to the same processor. So processors hardly share a list.
const shards = 16

// Config holds the options of a Table.
type Config struct {
	// Deadline returns how long clients wait for requests to a VDI; 0 is for
	// ever. nil means that all wait for ever.
	Deadline func(sheep.VDIID) time.Duration

	// Took gets the duration of each request. It may be nil.
	Took func(time.Duration)

	Log *slog.Logger // nil discards
}

// A Table holds the requests in flight on one node.
type Table struct {
	cfg Config

	lists   [shards]shard
	spare   sync.Pool     // of *Request
	made    atomic.Uint32 // requests so far
	limited atomic.Int64  // requests with a deadline

	abandoned abandoned
}

// A shard is a list of requests, padded to a cache line.
type shard struct {
	mu    sync.Mutex
	first *Request // guarded by mu
	_     [48]byte
}

// NewTable returns an empty table.
func NewTable(cfg Config) *Table {
	if cfg.Deadline == nil {
		cfg.Deadline = func(sheep.VDIID) time.Duration { return 0 }
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	return &Table{cfg: cfg}
}

// Slow returns the requests that have been in flight for at least age, the
// oldest first.
func (t *Table) Slow(age time.Duration) []Status {
	now := time.Now()
	var slow []Status
	for i := range t.lists {
		s := &t.lists[i]
		s.mu.Lock()
		for r := s.first; r != nil; r = r.next {
			if now.Sub(r.since) >= age {
				slow = append(slow, r.status(now))
			}
		}
		s.mu.Unlock()
	}
	slices.SortFunc(slow, func(a, b Status) int { return cmp.Or(cmp.Compare(b.Age, a.Age), cmp.Compare(a.ID, b.ID)) })
	return slow
}

// enter adds a request to the table.
func (t *Table) enter(ctx context.Context, by *sheep.Caller, op Op, id sheep.ObjectID) *Request {
	r, ok := t.spare.Get().(*Request)
	if !ok {
		r = &Request{shard: &t.lists[t.made.Add(1)%shards]}
	}
	r.Context, r.op, r.id, r.since = ctx, op, id, time.Now()
	r.caller = by.Copy()
	if d := t.cfg.Deadline(id.VDI()); d > 0 {
		t.limit(r, d)
	}
	s := r.shard
	s.mu.Lock()
	defer s.mu.Unlock()
	if r.next = s.first; r.next != nil {
		r.next.prev = r
	}
	s.first = r
	return r
}

// leave ends a request.
func (t *Table) leave(r *Request) {
	if t.cfg.Took != nil {
		t.cfg.Took(time.Since(r.since))
	}
	s := r.shard
	s.mu.Lock()
	if r.prev != nil {
		r.prev.next = r.next
	} else {
		s.first = r.next
	}
	if r.next != nil {
		r.next.prev = r.prev
	}
	r.next, r.prev = nil, nil
	s.mu.Unlock()
	if r.limit.duration != 0 {
		t.unlimit(r)
		return // the client still reads its outcome, so r is not reused
	}
	r.Waits(Working, 0, nil)
	r.Context, r.caller = context.Background(), sheep.Caller{}
	t.spare.Put(r)
}
