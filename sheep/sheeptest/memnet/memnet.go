// Package memnet is a network in memory, for tests.
//
// Hosts exchange streams as over TCP, and packets as over UDP. Bytes arrive after a random
// latency, or after the end of a stall. A write never waits for the reader.
//
// The network has no goroutine of its own, and it waits only on timers and channels. So
// it works inside testing/synctest, and outside.
package memnet

import (
	"context"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"
)

// minLatency is half of the largest latency. So no round trip is faster than any one way.
const minLatency = 250 * time.Microsecond

// firstPort is the lowest port of a dialer.
const firstPort = 32768

// A Network connects hosts. The zero value is ready for concurrent use.
type Network struct {
	// Tap, if set, sees all that is sent. It must not use the network.
	Tap func(from, to netip.AddrPort, p []byte)

	mu        sync.Mutex                     // guards the network, its hosts and their sockets
	listeners map[netip.AddrPort]*Listener   // the latest of each address, open or not
	sockets   map[netip.AddrPort]*PacketConn // likewise
	stalls    map[route]time.Time
	instant   bool
	dials     uint16
}

// A route is one direction between two hosts, by their names.
type route struct{ from, to netip.AddrPort }

// Stall holds back for d the streams from one host to another, and drops the packets. The
// bytes arrive afterwards even if the sender has died, as those in the queue of a router do.
func (n *Network) Stall(from, to netip.AddrPort, d time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if r, until := (route{from, to}), time.Now().Add(d); until.After(n.stalls[r]) {
		put(&n.stalls, r, until)
	}
}

// NoLatency makes bytes arrive at once, unless their route is stalled.
func (n *Network) NoLatency() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.instant = true
}

// arrival returns when that arrives which is sent now. The caller holds mu.
func (n *Network) arrival(r route) time.Time {
	at := time.Now()
	if until := n.stalls[r]; until.After(at) {
		at = until
	}
	if n.instant {
		return at
	}
	return at.Add(minLatency + rand.N(minLatency))
}

func put[K comparable, V any](m *map[K]V, k K, v V) {
	if *m == nil {
		*m = make(map[K]V)
	}
	(*m)[k] = v
}

// A Host is a process that uses the network.
type Host struct {
	net  *Network
	name netip.AddrPort

	dead  bool
	conns []*Conn
	ports []interface{ close() }
}

// Host returns a new process with the IP address of name. The name stands for the process
// in Stall. Its successor may have the same one.
func (n *Network) Host(name netip.AddrPort) *Host { return &Host{net: n, name: name} }

// Kill closes all sockets of the process, and those that it opens later.
func (h *Host) Kill() {
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	h.dead = true
	for _, p := range h.ports {
		p.close()
	}
	h.reset()
}

// Discard drops the bytes that the process has sent and that have yet to arrive, as a power cut
// does with those in the buffers of its machine. Kill must follow.
func (h *Host) Discard() {
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	for _, c := range h.conns {
		if i := slices.IndexFunc(c.peer.inbox, func(s segment) bool { return s.arrives.After(time.Now()) }); i >= 0 {
			c.peer.inbox = c.peer.inbox[:i]
		}
	}
}

// Reset breaks all connections of the process. The other ends get what was sent before.
func (h *Host) Reset() {
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	h.reset()
}

// Strand holds back for d what the process sends on its present connections, and on no later one.
func (h *Host) Strand(d time.Duration) {
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	for _, c := range h.conns {
		c.heldUntil = time.Now().Add(d)
	}
}

func (h *Host) reset() {
	for _, c := range slices.Clone(h.conns) {
		c.end(syscall.ECONNRESET, syscall.ECONNRESET)
	}
}

// Dial connects to a listener, and returns a *Conn. The error is syscall.ECONNREFUSED if there is none.
func (h *Host) Dial(ctx context.Context, to netip.AddrPort) (net.Conn, error) {
	if err := h.handshake(ctx, to); err != nil {
		return nil, err
	}
	n := h.net
	n.mu.Lock()
	defer n.mu.Unlock()
	l := n.listeners[to]
	if l == nil || l.closed || h.dead {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Addr: net.TCPAddrFromAddrPort(to), Err: syscall.ECONNREFUSED}
	}
	n.dials++
	near, far := newConn(h, netip.AddrPortFrom(h.name.Addr(), firstPort|n.dials)), newConn(l.host, to)
	near.peer, far.peer = far, near
	l.backlog = append(l.backlog, far)
	l.changed.Signal()
	return near, nil
}

// handshake takes the time of a round trip to the host that has listened at to last.
func (h *Host) handshake(ctx context.Context, to netip.AddrPort) error {
	n := h.net
	n.mu.Lock()
	if l := n.listeners[to]; l != nil {
		to = l.host.name
	}
	there, back := n.arrival(route{h.name, to}), n.arrival(route{to, h.name})
	n.mu.Unlock()
	select {
	case <-time.After(max(time.Until(there), time.Until(back)) + min(time.Until(there), time.Until(back), 2*minLatency)):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// A Listener implements net.Listener.
type Listener struct {
	host *Host
	addr netip.AddrPort

	changed sync.Cond
	backlog []*Conn
	closed  bool
}

// Listen listens at a port. Nobody can dial port 0.
func (h *Host) Listen(port uint16) *Listener {
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	l := &Listener{host: h, addr: netip.AddrPortFrom(h.name.Addr(), port), closed: h.dead}
	l.changed.L = &h.net.mu
	h.ports = append(h.ports, l)
	if port != 0 && !h.dead {
		put(&h.net.listeners, l.addr, l)
	}
	return l
}

// ListenAt is Listen for "host:port" or "unix:path". Nobody can dial a path.
func (h *Host) ListenAt(addr string) (net.Listener, error) {
	if strings.HasPrefix(addr, "unix:") {
		return h.Listen(0), nil
	}
	port, err := strconv.ParseUint(addr[strings.LastIndexByte(addr, ':')+1:], 10, 16)
	if err != nil {
		return nil, err
	}
	return h.Listen(uint16(port)), nil
}

// Accept implements net.Listener.
func (l *Listener) Accept() (net.Conn, error) {
	l.host.net.mu.Lock()
	defer l.host.net.mu.Unlock()
	for len(l.backlog) == 0 {
		if l.closed {
			return nil, net.ErrClosed
		}
		l.changed.Wait()
	}
	c := l.backlog[0]
	l.backlog = l.backlog[1:]
	return c, nil
}

// Backlog returns how many connections wait for Accept.
func (l *Listener) Backlog() int {
	l.host.net.mu.Lock()
	defer l.host.net.mu.Unlock()
	return len(l.backlog)
}

// Close implements net.Listener.
func (l *Listener) Close() error {
	l.host.net.mu.Lock()
	defer l.host.net.mu.Unlock()
	l.close()
	return nil
}

func (l *Listener) close() {
	for _, c := range l.backlog {
		c.end(net.ErrClosed, syscall.ECONNRESET)
	}
	l.closed, l.backlog = true, nil
	l.changed.Broadcast()
}

// Addr implements net.Listener.
func (l *Listener) Addr() net.Addr { return net.TCPAddrFromAddrPort(l.addr) }
