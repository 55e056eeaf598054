package wire

import (
	"context"
	"errors"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

// An Intake is the reading side of a client's socket, below TLS and all buffers. It lets a later
// connection of the client wait for the changes that have arrived on this one.
//
// A change waits in many places before its disk sees it: in the socket, in the buffers of TLS and
// of the Reader, for memory, and for a worker. Only the reading goroutine can tell what has
// arrived, because any other could look between its read and its next step. That goroutine must
// call Admit for each complete change of its earlier reads before it reads again.
//
// All reads and read deadlines of the socket must go through the Intake.
type Intake struct {
	net.Conn
	asked   atomic.Bool // the reader has yet to look at the socket for a barrier
	awaited atomic.Bool // a barrier waits for the end of open
	due     int         // bytes that the reader must take from the socket before it ends open; the reader's own

	mu       sync.Mutex
	present  context.Context // guarded by mu
	deadline time.Time       // guarded by mu; of reads
	open     *Span           // takes the next change; the reader changes it under mu
}

// A Span is the changes between two barriers.
type Span struct {
	// pending counts its unfinished changes. It has one more while the span is open, and one more
	// until the span before it is over.
	pending atomic.Int32
	next    *Span
	over    <-chan struct{}
	end     context.CancelFunc
}

func newSpan(present context.Context, pending int32) *Span {
	ctx, end := context.WithCancel(present)
	s := &Span{over: ctx.Done(), end: end}
	s.pending.Store(pending)
	return s
}

// Release ends a change that Admit has counted. s may be nil.
func (s *Span) Release() {
	for ; s != nil && s.pending.Add(-1) == 0; s = s.next {
		s.end()
	}
}

// Open allows changes. The reading goroutine calls it once, before the client may send one.
// present ends when the server begins no further change of the connection; all barriers are
// passed then.
func (in *Intake) Open(present context.Context) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.present, in.open = present, newSpan(present, 1)
}

// Admit counts a change that the reading goroutine has read. Any goroutine releases the result,
// which is nil before Open.
func (in *Intake) Admit() *Span {
	if in.open != nil {
		in.open.pending.Add(1)
	}
	return in.open
}

// Barrier returns a channel that is closed when all changes that have arrived by now are released.
// It returns nil before Open. It does not wait, and any goroutine may call it.
func (in *Intake) Barrier() <-chan struct{} {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.open == nil {
		return nil
	}
	in.awaited.Store(true)
	in.asked.Store(true)
	in.Conn.SetReadDeadline(Past) // wakes the reader
	return in.open.over
}

// Awaited reports whether a barrier waits for changes that the reading goroutine has yet to admit.
func (in *Intake) Awaited() bool { return in.awaited.Load() }

// Past is a deadline that ends every read or write.
var Past = time.Unix(1, 0)

// SetReadDeadline implements net.Conn.
func (in *Intake) SetReadDeadline(t time.Time) error {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.deadline = t; in.asked.Load() {
		return nil // the reader sets it when it has woken
	}
	return in.Conn.SetReadDeadline(t)
}

// SetDeadline implements net.Conn.
func (in *Intake) SetDeadline(t time.Time) error {
	return errors.Join(in.SetReadDeadline(t), in.SetWriteDeadline(t))
}

// Read implements net.Conn.
func (in *Intake) Read(p []byte) (int, error) {
	return in.read(func() (int, error) { return in.Conn.Read(p) })
}

// read calls once, which reads from the socket. It calls it again if a barrier has interrupted it.
func (in *Intake) read(once func() (int, error)) (int, error) {
	for {
		if in.Awaited() {
			in.advance()
		}
		n, err := once()
		in.due -= n
		if n > 0 || !in.asked.Load() || !errors.Is(err, os.ErrDeadlineExceeded) {
			return n, err
		}
	}
}

// advance ends the open span if it has all changes that had arrived before the last barrier.
func (in *Intake) advance() {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.asked.Swap(false) {
		in.due = unread(in.Conn)
		in.Conn.SetReadDeadline(in.deadline)
	}
	if in.due <= 0 {
		ended := in.open
		in.open = newSpan(in.present, 2)
		in.awaited.Store(false)
		ended.next = in.open
		ended.Release()
	}
}
