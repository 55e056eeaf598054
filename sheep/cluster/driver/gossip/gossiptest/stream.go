package gossiptest

import (
	"bytes"
	"context"
	"io"
	"net"
	"net/netip"
	"os"
	"syscall"
	"time"
)

// The ports that a host gives to outgoing streams.
const firstEphemeral, ephemerals = 32768, 28000

// Dial implements gossip.Network. It waits while either direction is cut.
func (p *Process) Dial(ctx context.Context, addr string) (net.Conn, error) {
	to, err := netip.ParseAddrPort(addr)
	if err != nil {
		return nil, err
	}
	n := p.net
	n.mu.Lock()
	defer n.mu.Unlock()
	for w := new(waiter); ; w.wait(n, ctx.Done()) {
		switch {
		case ctx.Err() != nil:
			return nil, context.Cause(ctx)
		case p.isDeadLocked():
			return nil, syscall.ENETDOWN
		case !p.frozen && n.passesLocked(p.addr, to.Addr()) && n.passesLocked(to.Addr(), p.addr):
			return p.connectLocked(to)
		}
	}
}

func (p *Process) connectLocked(to netip.AddrPort) (net.Conn, error) {
	n := p.net
	target := n.portLocked(to)
	if target == nil {
		return nil, syscall.ECONNREFUSED
	}
	n.port = (n.port + 1) % ephemerals
	near := &stream{owner: p, addr: netip.AddrPortFrom(p.addr, firstEphemeral+n.port)}
	near.peer = &stream{owner: target.owner, addr: to, peer: near}
	target.backlog.push(near.peer)
	return near, nil
}

// A stream is one end of a connection. Its buffer has no bound, so a write never waits. The
// network's mutex guards its fields.
type stream struct {
	owner *Process
	addr  netip.AddrPort
	peer  *stream

	in       queue[[]byte] // nil marks the end
	deadline time.Time     // for reads
	closed   bool
}

// Read implements net.Conn.
func (s *stream) Read(p []byte) (int, error) {
	n := s.owner.net
	n.mu.Lock()
	defer n.mu.Unlock()
	for ; ; s.in.reader.wait(n, nil) {
		switch {
		case s.closed || s.owner.isDeadLocked():
			return 0, net.ErrClosed
		case s.deadline.IsZero():
		case !s.deadline.After(time.Now()):
			return 0, os.ErrDeadlineExceeded
		default:
			s.in.reader.wakeAt(s.deadline)
		}
		if s.isHeldLocked() {
			continue
		}
		if size, err := s.takeLocked(p); size > 0 || err != nil || len(p) == 0 {
			return size, err
		}
	}
}

// isHeldLocked reports whether a fault keeps the peer's bytes from the reader.
func (s *stream) isHeldLocked() bool {
	sender := s.peer.owner
	return s.owner.frozen || sender.frozen && !sender.dead || !s.owner.net.passesLocked(sender.addr, s.owner.addr)
}

// takeLocked reads what has arrived. Bytes on their way are lost if the sender has lost its
// power, or was killed while it was frozen.
func (s *stream) takeLocked(p []byte) (int, error) {
	if sender := s.peer.owner; sender.dead && (sender.frozen || sender.off || len(s.in.items) == 0) {
		return 0, syscall.ECONNRESET
	}
	b := s.in.peek()
	switch {
	case b == nil:
		return 0, nil
	case *b == nil:
		return 0, io.EOF
	}
	size := copy(p, *b)
	if *b = (*b)[size:]; len(*b) == 0 {
		s.in.pop()
	}
	return size, nil
}

// Write implements net.Conn.
func (s *stream) Write(p []byte) (int, error) {
	n := s.owner.net
	n.mu.Lock()
	defer n.mu.Unlock()
	switch {
	case s.closed || s.owner.isDeadLocked():
		return 0, net.ErrClosed
	case s.peer.closed || s.peer.owner.dead:
		if !s.isHeldLocked() {
			return 0, syscall.EPIPE
		}
	case len(p) > 0:
		s.peer.in.push(bytes.Clone(p))
	}
	return len(p), nil
}

// Close implements net.Conn.
func (s *stream) Close() error {
	n := s.owner.net
	n.mu.Lock()
	defer n.mu.Unlock()
	s.closeLocked()
	return nil
}

func (s *stream) closeLocked() {
	if !s.closed {
		s.closed = true
		s.in.reader.wake()
		s.peer.in.push(nil)
	}
}

// SetReadDeadline implements net.Conn.
func (s *stream) SetReadDeadline(t time.Time) error {
	n := s.owner.net
	n.mu.Lock()
	defer n.mu.Unlock()
	if s.deadline = t; !t.IsZero() {
		s.in.reader.wakeAt(t)
	}
	return nil
}

// SetDeadline implements net.Conn.
func (s *stream) SetDeadline(t time.Time) error { return s.SetReadDeadline(t) }

// SetWriteDeadline implements net.Conn.
func (s *stream) SetWriteDeadline(time.Time) error { return nil }

// LocalAddr implements net.Conn.
func (s *stream) LocalAddr() net.Addr { return net.TCPAddrFromAddrPort(s.addr) }

// RemoteAddr implements net.Conn.
func (s *stream) RemoteAddr() net.Addr { return s.peer.LocalAddr() }
