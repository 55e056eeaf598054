package memnet

import (
	"bytes"
	"io"
	"net"
	"net/netip"
	"os"
	"slices"
	"syscall"
	"time"
)

// maxSegment bounds the bytes of a segment of a stream.
const maxSegment = 32 << 10

// A segment is a packet, a part of one write, or the end of a stream.
type segment struct {
	arrives time.Time
	from    netip.AddrPort
	data    []byte
	end     error
}

// A socket is what streams and packets have in common. The mutex of the network guards it.
type socket struct {
	host *Host
	addr netip.AddrPort

	heldUntil time.Time // nothing that it sends arrives earlier
	inbox     []segment
	deadline  time.Time // of reads
	err       error     // why the socket is closed
	closed    chan struct{}
	wake      *time.Timer // fires when a read may end; a socket has one reader at a time
}

func newSocket(h *Host, addr netip.AddrPort) socket {
	s := socket{host: h, addr: addr, closed: make(chan struct{}), wake: time.NewTimer(time.Hour)}
	s.wake.Stop()
	return s
}

// await returns the first segment when it has arrived. The caller holds the mutex.
func (s *socket) await() (*segment, error) {
	for now := time.Now(); ; now = time.Now() {
		switch {
		case s.err != nil:
			return nil, s.err
		case !s.deadline.IsZero() && !now.Before(s.deadline):
			return nil, &net.OpError{Op: "read", Err: os.ErrDeadlineExceeded}
		case len(s.inbox) > 0 && !now.Before(s.inbox[0].arrives):
			return &s.inbox[0], nil
		}
		s.rearm()
		s.host.net.mu.Unlock()
		select {
		case <-s.wake.C:
		case <-s.closed:
		}
		s.host.net.mu.Lock()
	}
}

// rearm sets the timer to the next moment at which a read ends.
func (s *socket) rearm() {
	switch {
	case len(s.inbox) > 0 && (s.deadline.IsZero() || s.inbox[0].arrives.Before(s.deadline)):
		s.wake.Reset(time.Until(s.inbox[0].arrives))
	case !s.deadline.IsZero():
		s.wake.Reset(time.Until(s.deadline))
	}
}

// shut ends all reads with err, unless the socket is closed.
func (s *socket) shut(err error) {
	if s.err == nil {
		s.err, s.inbox = err, nil
		close(s.closed)
	}
}

// send puts a segment behind those that are on their way to another socket.
func (s *socket) send(to *socket, p []byte, end error) {
	n := s.host.net
	if n.Tap != nil {
		n.Tap(s.addr, to.addr, p)
	}
	if to.err == nil {
		at := n.arrival(route{s.host.name, to.host.name})
		if at.Before(s.heldUntil) {
			at = s.heldUntil
		}
		to.inbox = append(to.inbox, segment{at, s.addr, keep(p), end})
		to.rearm()
	}
}

// zeroes stands for the large parts of sparse objects. Nothing writes to it.
var zeroes [maxSegment]byte

// keep returns the bytes of p in memory that nobody changes.
func keep(p []byte) []byte {
	if len(p) == maxSegment && bytes.Equal(p, zeroes[:]) {
		return zeroes[:]
	}
	return slices.Clone(p)
}

// SetDeadline sets the deadline of reads. Writes never wait.
func (s *socket) SetDeadline(t time.Time) error { return s.SetReadDeadline(t) }

// SetReadDeadline is that of net.Conn.
func (s *socket) SetReadDeadline(t time.Time) error {
	s.host.net.mu.Lock()
	defer s.host.net.mu.Unlock()
	s.deadline = t
	s.rearm()
	return nil
}

// SetWriteDeadline does nothing, because writes never wait.
func (s *socket) SetWriteDeadline(time.Time) error { return nil }

// A Conn is one end of a stream. It implements net.Conn.
type Conn struct {
	socket
	peer *Conn
}

func newConn(h *Host, addr netip.AddrPort) *Conn {
	c := &Conn{socket: newSocket(h, addr)}
	h.conns = append(h.conns, c)
	return c
}

// Read implements net.Conn.
func (c *Conn) Read(p []byte) (int, error) {
	c.host.net.mu.Lock()
	defer c.host.net.mu.Unlock()
	s, err := c.await()
	if err != nil {
		return 0, err
	}
	if s.end != nil {
		return 0, s.end
	}
	n := copy(p, s.data)
	if s.data = s.data[n:]; len(s.data) == 0 {
		c.inbox = c.inbox[1:]
	}
	return n, nil
}

// Unread returns how many bytes have arrived and wait for Read.
func (c *Conn) Unread() (n int) {
	c.host.net.mu.Lock()
	defer c.host.net.mu.Unlock()
	for _, s := range c.inbox {
		if time.Now().Before(s.arrives) {
			break
		}
		n += len(s.data)
	}
	return n
}

// Write implements net.Conn.
func (c *Conn) Write(p []byte) (int, error) {
	c.host.net.mu.Lock()
	defer c.host.net.mu.Unlock()
	if c.err != nil {
		return 0, c.err
	}
	for part := range slices.Chunk(p, maxSegment) {
		c.send(&c.peer.socket, part, nil)
	}
	if last := len(c.inbox) - 1; last >= 0 && c.inbox[last].end == io.EOF {
		c.inbox[last].end = syscall.ECONNRESET // the other end has closed, and does not take these bytes
	}
	return len(p), nil
}

// Close implements net.Conn. As with TCP, the other end sees a reset if bytes stay unread.
func (c *Conn) Close() error {
	c.host.net.mu.Lock()
	defer c.host.net.mu.Unlock()
	if len(c.inbox) > 0 && c.inbox[0].end == nil {
		c.end(net.ErrClosed, syscall.ECONNRESET)
	} else {
		c.end(net.ErrClosed, io.EOF)
	}
	return nil
}

// Abort closes the connection with a reset.
func (c *Conn) Abort() {
	c.host.net.mu.Lock()
	defer c.host.net.mu.Unlock()
	c.end(net.ErrClosed, syscall.ECONNRESET)
}

// end closes c with the errors that each side gets.
func (c *Conn) end(here, there error) {
	if c.err != nil {
		return
	}
	c.shut(here)
	c.send(&c.peer.socket, nil, there)
	c.host.conns = slices.DeleteFunc(c.host.conns, func(o *Conn) bool { return o == c })
}

// LocalAddr implements net.Conn.
func (c *Conn) LocalAddr() net.Addr { return net.TCPAddrFromAddrPort(c.addr) }

// RemoteAddr implements net.Conn.
func (c *Conn) RemoteAddr() net.Addr { return c.peer.LocalAddr() }

// A PacketConn implements net.PacketConn.
type PacketConn struct{ socket }

// ListenPacket returns a socket for packets at a port.
func (h *Host) ListenPacket(port uint16) *PacketConn {
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	c := &PacketConn{newSocket(h, netip.AddrPortFrom(h.name.Addr(), port))}
	h.ports = append(h.ports, c)
	if h.dead {
		c.close()
	} else {
		put(&h.net.sockets, c.addr, c)
	}
	return c
}

// ReadFrom implements net.PacketConn.
func (c *PacketConn) ReadFrom(p []byte) (int, net.Addr, error) {
	c.host.net.mu.Lock()
	defer c.host.net.mu.Unlock()
	s, err := c.await()
	if err != nil {
		return 0, nil, err
	}
	c.inbox = c.inbox[1:]
	return copy(p, s.data), net.UDPAddrFromAddrPort(s.from), nil
}

// WriteTo implements net.PacketConn.
func (c *PacketConn) WriteTo(p []byte, addr net.Addr) (int, error) {
	to, err := netip.ParseAddrPort(addr.String())
	if err != nil {
		return 0, err
	}
	n := c.host.net
	n.mu.Lock()
	defer n.mu.Unlock()
	if c.err != nil {
		return 0, c.err
	}
	if s := n.sockets[to]; s != nil && !n.stalls[route{c.host.name, s.host.name}].After(time.Now()) {
		c.send(&s.socket, p, nil)
	}
	return len(p), nil
}

// Close implements net.PacketConn.
func (c *PacketConn) Close() error {
	c.host.net.mu.Lock()
	defer c.host.net.mu.Unlock()
	c.close()
	return nil
}

func (c *PacketConn) close() { c.shut(net.ErrClosed) }

// LocalAddr implements net.PacketConn.
func (c *PacketConn) LocalAddr() net.Addr { return net.UDPAddrFromAddrPort(c.addr) }
