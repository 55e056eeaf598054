package gossiptest

import (
	"bytes"
	"errors"
	"net"
	"net/netip"
	"syscall"
	"time"
)

// A port takes streams and packets. The network's mutex guards its fields.
type port struct {
	owner   *Process
	addr    netip.AddrPort
	backlog queue[*stream]
	packets queue[packet]
	closed  bool
}

type packet struct {
	data []byte
	from netip.AddrPort
}

// Listen implements gossip.Network. The port must not be 0. A close of either result closes
// both.
func (p *Process) Listen(at netip.AddrPort) (net.Listener, net.PacketConn, error) {
	p.net.mu.Lock()
	defer p.net.mu.Unlock()
	if old := p.ports[at.Port()]; old != nil && !old.closed {
		return nil, nil, syscall.EADDRINUSE
	}
	l := &port{owner: p, addr: netip.AddrPortFrom(p.addr, at.Port())}
	p.ports[at.Port()] = l
	return l, l, nil
}

// portLocked returns the open port at addr, or nil.
func (n *Network) portLocked(addr netip.AddrPort) *port {
	if p := n.hosts[addr.Addr()]; p != nil {
		if l := p.ports[addr.Port()]; l != nil && l.isOpenLocked() {
			return l
		}
	}
	return nil
}

func (l *port) isOpenLocked() bool { return !l.closed && !l.owner.isDeadLocked() }

// receive waits for the next value in a queue of l.
func receive[T any](l *port, q *queue[T]) (v T, err error) {
	n := l.owner.net
	n.mu.Lock()
	defer n.mu.Unlock()
	for ; l.isOpenLocked(); q.reader.wait(n, nil) {
		if first := q.peek(); first != nil && !l.owner.frozen {
			defer q.pop()
			return *first, nil
		}
	}
	return v, net.ErrClosed
}

// Accept implements net.Listener.
func (l *port) Accept() (net.Conn, error) {
	s, err := receive(l, &l.backlog)
	if err != nil {
		return nil, err
	}
	return s, nil
}

// ReadFrom implements net.PacketConn.
func (l *port) ReadFrom(b []byte) (int, net.Addr, error) {
	p, err := receive(l, &l.packets)
	return copy(b, p.data), net.UDPAddrFromAddrPort(p.from), err
}

// WriteTo implements net.PacketConn.
func (l *port) WriteTo(b []byte, addr net.Addr) (int, error) {
	to, err := netip.ParseAddrPort(addr.String())
	if err != nil {
		return 0, err
	}
	n := l.owner.net
	n.mu.Lock()
	defer n.mu.Unlock()
	if !l.isOpenLocked() {
		return 0, net.ErrClosed
	}
	if target := n.portLocked(to); target != nil && !l.owner.frozen && n.passesLocked(l.owner.addr, to.Addr()) {
		target.packets.push(packet{bytes.Clone(b), l.addr})
	}
	return len(b), nil
}

// Close implements net.Listener and net.PacketConn.
func (l *port) Close() error {
	l.owner.net.change(func() {
		l.closed = true
		for _, s := range l.backlog.items {
			s.value.closeLocked()
		}
	})
	return nil
}

// Addr implements net.Listener.
func (l *port) Addr() net.Addr { return net.TCPAddrFromAddrPort(l.addr) }

// LocalAddr implements net.PacketConn.
func (l *port) LocalAddr() net.Addr { return net.UDPAddrFromAddrPort(l.addr) }

// SetDeadline implements net.PacketConn. The driver sets no deadline for packets.
func (l *port) SetDeadline(time.Time) error { return errors.ErrUnsupported }

// SetReadDeadline implements net.PacketConn.
func (l *port) SetReadDeadline(t time.Time) error { return l.SetDeadline(t) }

// SetWriteDeadline implements net.PacketConn.
func (l *port) SetWriteDeadline(t time.Time) error { return l.SetDeadline(t) }
