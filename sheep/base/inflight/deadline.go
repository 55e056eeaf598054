package inflight

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"sheepdog/sheep"
)

// scanEvery is the precision of deadlines.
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
	fmt.Fprintf(&b, "%v object %v: timed out after %v", status.Op, status.ID, e.Deadline)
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
	t.cfg.Log.Warn("a client's request timed out at its deadline", args...)
}

// limit gives r the deadline d, if a client waits for it. r is not in the table yet.
func (t *Table) limit(r *Request, d time.Duration) {
	if !r.caller.Waits {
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
	c := &change{id: r.id, size: size + changeCost, ended: make(chan struct{})}
	before, full := t.abandoned.ahead(r.id)
	if full {
		return t.done(r, fmt.Errorf("%w: %v object %v: %d MiB that timed out are still on their way to VDI %v",
			sheep.ErrIO, r.op, r.id, maxAbandoned>>20, r.id.VDI()))
	}
	var err error
	go func() {
		defer close(c.ended)
		defer t.abandoned.remove(c)
		defer t.leave(r)
		if err = r.await(before); err == nil {
			err = fn()
		}
	}()
	select {
	case <-c.ended:
		return r.limit.outcome(err)
	case <-r.limit.over:
	}
	t.abandoned.add(c)
	return r.limit.outcome(errPassed)
}

// await returns when the changes have ended, or the client of r has gone.
func (r *Request) await(changes []*change) error {
	for _, c := range changes {
		r.Waits(RangeLock, 0, nil)
		select {
		case <-c.ended:
		case <-r.caller.Present.Done():
			return context.Cause(r.caller.Present)
		}
	}
	return nil
}

// A change is one that has a deadline.
type change struct {
	id    sheep.ObjectID
	size  int           // bytes
	ended chan struct{} // closed at its end
	over  bool          // guarded by abandoned.mu; it has ended
}

// abandoned holds the changes that have outlived their deadlines.
type abandoned struct {
	mu      sync.Mutex
	changes map[sheep.VDIID][]*change // guarded by mu
}

// ahead returns the abandoned changes that a new change of an object must not overtake. Their
// clients have had an error, and may now send newer data. A change of a map concerns all
// objects. full says that the VDI can take no more.
func (a *abandoned) ahead(id sheep.ObjectID) (before []*change, full bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	size := 0
	for _, c := range a.changes[id.VDI()] {
		if size += c.size; c.id == id || c.id.Metadata() || id.Metadata() {
			before = append(before, c)
		}
	}
	return before, size >= maxAbandoned
}

func (a *abandoned) add(c *change) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.changes == nil {
		a.changes = make(map[sheep.VDIID][]*change)
	}
	if vdi := c.id.VDI(); !c.over {
		a.changes[vdi] = append(a.changes[vdi], c)
	}
}

func (a *abandoned) remove(c *change) {
	a.mu.Lock()
	defer a.mu.Unlock()
	vdi := c.id.VDI()
	c.over = true
	if rest := slices.DeleteFunc(a.changes[vdi], func(o *change) bool { return o == c }); len(rest) > 0 {
		a.changes[vdi] = rest
	} else {
		delete(a.changes, vdi)
	}
}
