package wire

import (
	"net"
	"sync"
	"sync/atomic"
	"syscall"

	"golang.org/x/sys/unix"
)

// A DeliveryTracker finds out whether the other end of a connection has received an
// answer.
//
// Only one flush reports a write loss. If that answer dies with its connection, the
// client must get it again on the next one. No protocol of ours acknowledges answers, so
// the tracker asks the kernel. Its send queue holds the bytes that TCP has not
// acknowledged, or that the process behind a UNIX socket has not read.
type DeliveryTracker struct {
	raw  syscall.RawConn // nil if conn has no descriptor: what was written has been read
	open atomic.Bool     // there are unacknowledged answers

	mu      sync.Mutex
	settled sync.Cond // signalled when sending has become less
	sending int       // guarded by mu; answers on their way to the socket
	sent    []func()  // guarded by mu; callbacks of the answers in the socket
}

// NewDeliveryTracker returns the tracker of conn, which is below any encryption.
func NewDeliveryTracker(conn net.Conn) *DeliveryTracker {
	r := new(DeliveryTracker)
	r.settled.L = &r.mu
	r.raw = rawConn(conn)
	return r
}

// Expect registers an answer before it is sent. got runs when the other end has it, if
// ever. The caller calls sent once: when the socket has the answer, or with an error.
func (r *DeliveryTracker) Expect(got func()) (sent func(error)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.sending++
	r.open.Store(true)
	return func(err error) {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.sending--
		if err == nil {
			r.sent = append(r.sent, got)
		}
		r.open.Store(r.sending > 0 || len(r.sent) > 0)
		r.settled.Broadcast()
	}
}

// Open reports whether there are unacknowledged answers.
func (r *DeliveryTracker) Open() bool { return r.open.Load() }

// Collect waits until no answer is on its way to the socket, and acknowledges
// all if the other end has everything that was sent.
func (r *DeliveryTracker) Collect() {
	if !r.Open() {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for r.sending > 0 {
		r.settled.Wait()
	}
	if !r.arrived() {
		return
	}
	for _, got := range r.sent {
		got()
	}
	r.sent = nil
	r.open.Store(false)
}

// arrived reports whether the other end has everything.
func (r *DeliveryTracker) arrived() bool {
	if r.raw == nil {
		return true
	}
	left := -1
	err := r.raw.Control(func(fd uintptr) {
		if n, err := unix.IoctlGetInt(int(fd), unix.SIOCOUTQ); err == nil {
			left = n
		}
	})
	return err == nil && left == 0
}
