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
	pauses    pauses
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
		for f := s.first; f != nil; f = f.next {
			if now.Sub(f.since) >= age {
				slow = append(slow, f.status(now))
			}
		}
		s.mu.Unlock()
	}
	slices.SortFunc(slow, func(a, b Status) int { return cmp.Or(cmp.Compare(b.Age, a.Age), cmp.Compare(a.ID, b.ID)) })
	return slow
}

// enter adds a request to the table, and gives it an arrival time if it has none.
func (t *Table) enter(ctx context.Context, by *sheep.Caller, op Op, id sheep.ObjectID) *Request {
	f, ok := t.spare.Get().(*Request)
	if !ok {
		f = &Request{shard: &t.lists[t.made.Add(1)%shards]}
	}
	f.Context, f.op, f.id, f.since = ctx, op, id, time.Now()
	if f.caller = by.Copy(); f.caller.Origin.Arrived.IsZero() {
		f.caller.Origin.Arrived = t.pauses.earliest(f.since)
	}
	if d := t.cfg.Deadline(id.VDI()); d > 0 {
		t.limit(f, d)
	}
	s := f.shard
	s.mu.Lock()
	defer s.mu.Unlock()
	if f.next = s.first; f.next != nil {
		f.next.prev = f
	}
	s.first = f
	return f
}

// leave ends a request.
func (t *Table) leave(f *Request) {
	s := f.shard
	s.mu.Lock()
	if f.prev != nil {
		f.prev.next = f.next
	} else {
		s.first = f.next
	}
	if f.next != nil {
		f.next.prev = f.prev
	}
	f.next, f.prev = nil, nil
	s.mu.Unlock()
	if f.limit.duration != 0 {
		t.unlimit(f)
		return // the client still reads its outcome, so f is not reused
	}
	f.Waits(Working, 0, nil)
	f.Context, f.caller = context.Background(), sheep.Caller{}
	t.spare.Put(f)
}
