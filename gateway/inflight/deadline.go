package inflight

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"sheepdog/sheep"
)

// scanEvery is the precision of deadlines, and the interval at which pauses are detected.
const scanEvery = 100 * time.Millisecond

// maxAbandoned bounds the bytes of the writes to one VDI that go on without
// their clients.
const maxAbandoned = 64 << 20

// changeCost is the overhead of an abandoned change, in bytes.
const changeCost = 1 << 10

// errPassed ends the context of a request at its deadline.
var errPassed = errors.New("the deadline has passed")

// A limit is the deadline of a request. The zero limit is none.
type limit struct {
	duration time.Duration
	cancel   context.CancelCauseFunc
	over     chan struct{}          // closed at the deadline
	cause    atomic.Pointer[Status] // the status at the deadline
}

func (l *limit) passed() bool { return l.duration != 0 && l.cause.Load() != nil }

// A DeadlineError says that a client's deadline has passed. The request may have been
// carried out, or may still be. It matches sheep.ErrIO.
type DeadlineError struct {
	Status   Status
	Deadline time.Duration
}

func (e *DeadlineError) Error() string {
	status := e.Status
	var b strings.Builder
	fmt.Fprintf(&b, "%v object %v: given up after %v", status.Op, status.ID, e.Deadline)
	if status.State != Working {
		fmt.Fprintf(&b, ", waiting for: %v", status.State)
	}
	for _, n := range status.Nodes {
		fmt.Fprintf(&b, " %v", n)
	}
	if status.Epoch != 0 {
		fmt.Fprintf(&b, " in epoch %d", status.Epoch)
	}
	if status.Reason != nil {
		fmt.Fprintf(&b, " (%v)", status.Reason)
	}
	return b.String()
}

// Unwrap returns sheep.ErrIO.
func (e *DeadlineError) Unwrap() error { return sheep.ErrIO }

// Run ends the waits of clients whose deadline has passed, until ctx ends.
func (t *Table) Run(ctx context.Context) error {
	tick := time.NewTicker(scanEvery)
	defer tick.Stop()
	for {
		t.pauses.tick(time.Now())
		select {
		case <-tick.C:
			if t.limited.Load() > 0 {
				t.scan(time.Now())
			}
		case <-ctx.Done():
			return nil
		}
	}
}

// scan ends the waits that are over at the time now.
func (t *Table) scan(now time.Time) {
	var over []*Request
	for i := range t.lists {
		s := &t.lists[i]
		s.mu.Lock()
		for r := s.first; r != nil; r = r.next {
			if d := r.limit.duration; d != 0 && now.Sub(r.since) >= d && !r.limit.passed() {
				r.limit.cause.Store(new(r.status(now)))
				over = append(over, r)
			}
		}
		s.mu.Unlock()
	}
	for _, r := range over {
		r.caller.Visitor.Forget(r.id.VDI())
		r.limit.cancel(errPassed)
		close(r.limit.over)
		t.logDeadline(*r.limit.cause.Load(), r.limit.duration)
	}
}

// logDeadline logs that a client has got an error.
func (t *Table) logDeadline(status Status, after time.Duration) {
	args := []any{"op", status.Op, "oid", status.ID, "vdi", status.ID.VDI(), "after", after, "state", status.State, "client", status.Client}
	if len(status.Nodes) > 0 {
		args = append(args, "node", status.Nodes)
	}
	if status.Epoch != 0 {
		args = append(args, "epoch", status.Epoch)
	}
	if status.Reason != nil {
		args = append(args, "err", status.Reason)
	}
	t.cfg.Log.Warn("a client's request was given up at its deadline", args...)
}

// limit gives r the deadline d, if a client waits for it. r is not in the table yet.
func (t *Table) limit(r *Request, d time.Duration) {
	if r.caller.Visitor == nil {
		return
	}
	present, cancel := context.WithCancelCause(r.caller.Waiting(r.Context))
	r.caller.Present = present
	if !r.op.changes() {
		r.Context = present
	}
	r.limit.duration, r.limit.cancel, r.limit.over = d, cancel, make(chan struct{})
	t.limited.Add(1)
}

// unlimit releases the resources of r's deadline.
func (t *Table) unlimit(r *Request) {
	r.limit.cancel(nil)
	t.limited.Add(-1)
}

// done ends a request and returns what the client gets.
func (t *Table) done(r *Request, err error) error {
	limited := r.limit.duration != 0
	t.leave(r)
	if !limited {
		return err // another request may use r by now
	}
	return r.limit.outcome(err)
}

// outcome returns what the client gets for the outcome err of its request.
func (l *limit) outcome(err error) error {
	if status := l.cause.Load(); status != nil && err != nil {
		return &DeadlineError{Status: *status, Deadline: l.duration}
	}
	return err
}

// detach runs fn, a change of size bytes, in its own goroutine. It returns when fn has
// ended or the deadline has passed.
func (t *Table) detach(r *Request, size int, fn func() error) error {
	vdi, size := r.id.VDI(), size+changeCost
	if t.abandoned.full(vdi) {
		return t.done(r, fmt.Errorf("%w: %v object %v: %d MiB that were given up are still on their way to VDI %v",
			sheep.ErrIO, r.op, r.id, maxAbandoned>>20, vdi))
	}
	ended := make(chan error, 1)
	var left atomic.Bool // set by the client or the change, whichever ends first
	go func() {
		err := fn()
		t.leave(r)
		if !left.CompareAndSwap(false, true) {
			t.abandoned.add(vdi, -size)
		}
		ended <- err
	}()
	select {
	case err := <-ended:
		return r.limit.outcome(err)
	case <-r.limit.over:
	}
	t.abandoned.add(vdi, size)
	if !left.CompareAndSwap(false, true) {
		t.abandoned.add(vdi, -size)
	}
	return r.limit.outcome(errPassed)
}

// abandoned counts the bytes of the changes that have outlived their deadlines.
type abandoned struct {
	total atomic.Int64 // saves the mutex while nothing is abandoned

	mu    sync.Mutex
	bytes map[sheep.VDIID]int // guarded by mu
}

func (a *abandoned) full(vdi sheep.VDIID) bool {
	if a.total.Load() == 0 {
		return false
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.bytes[vdi] >= maxAbandoned
}

func (a *abandoned) add(vdi sheep.VDIID, n int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.bytes == nil {
		a.bytes = make(map[sheep.VDIID]int)
	}
	if a.bytes[vdi] += n; a.bytes[vdi] <= 0 {
		delete(a.bytes, vdi)
	}
	a.total.Add(int64(n))
}
