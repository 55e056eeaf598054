package nodetest

import (
	"context"
	"math/rand/v2"
	"net"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// maxLatency bounds the random time that bytes take from one host to another.
const maxLatency = 500 * time.Microsecond

// A network connects hosts in memory.
type network struct {
	down      chan struct{} // closed after the last node has stopped
	listeners sync.Map      // netip.AddrPort → *listener
	stalls    sync.Map      // route → time.Time, until which nothing arrives
	carried   sync.Map      // netip.AddrPort → *atomic.Int64, the bytes that nodes have sent to it
	instant   atomic.Bool   // there is no latency

	interceptor atomic.Pointer[Interceptor]
}

// A route is one direction between two hosts.
type route struct{ from, to netip.AddrPort }

// A host is one end of connections. It sends nothing once ctx has ended.
type host struct {
	ctx  context.Context
	addr netip.AddrPort // zero for a client
}

// listen returns a listener of h. Nobody can dial one at a UNIX socket.
func (n *network) listen(h host, addr string) net.Listener {
	l := &listener{host: h, accepted: make(chan net.Conn)}
	l.open, l.close = context.WithCancel(context.Background())
	if !strings.HasPrefix(addr, "unix:") {
		n.listeners.Store(h.addr, l)
	}
	return l
}

func (n *network) dial(ctx context.Context, from host, to netip.AddrPort) (net.Conn, error) {
	found, ok := n.listeners.Load(to)
	if !ok {
		return nil, syscall.ECONNREFUSED
	}
	l := found.(*listener)
	dialer, near := net.Pipe()
	far, acceptor := net.Pipe()
	select {
	case l.accepted <- acceptor:
	case <-l.open.Done():
		return nil, syscall.ECONNREFUSED
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	context.AfterFunc(from.ctx, func() { dialer.Close() })
	context.AfterFunc(l.host.ctx, func() { acceptor.Close() })
	go n.relay(from, to, near, far)
	go n.relay(l.host, from.addr, far, near)
	if fn := n.interceptor.Load(); fn != nil && from.addr.IsValid() {
		return intercept(dialer, route{from.addr, to}, *fn), nil
	}
	return dialer, nil
}

// relay carries one direction of a connection. It closes dst after the last byte of src.
func (n *network) relay(from host, to netip.AddrPort, src, dst net.Conn) {
	defer dst.Close()
	buf := make([]byte, 64<<10)
	for {
		size, err := src.Read(buf)
		if err != nil || from.ctx.Err() != nil {
			return
		}
		if from.addr.IsValid() {
			n.received(to).Add(int64(size))
		}
		var delay time.Duration
		if !n.instant.Load() {
			delay = rand.N(maxLatency)
		}
		if until, ok := n.stalls.Load(route{from.addr, to}); ok {
			delay = max(delay, time.Until(until.(time.Time)))
		}
		select {
		case <-time.After(delay):
			_, _ = dst.Write(buf[:size]) // if the receiver has gone, the other direction closes src
		case <-n.down:
			return
		}
	}
}

func (n *network) received(addr netip.AddrPort) *atomic.Int64 {
	count, ok := n.carried.Load(addr)
	if !ok {
		count, _ = n.carried.LoadOrStore(addr, new(atomic.Int64))
	}
	return count.(*atomic.Int64)
}

// Received returns the bytes that other nodes have sent to m, in all its lives.
func (c *Cluster) Received(m *Machine) int64 { return c.net.received(m.Config.Addr).Load() }

type listener struct {
	host     host
	accepted chan net.Conn
	open     context.Context
	close    context.CancelFunc
}

func (l *listener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.accepted:
		return conn, nil
	case <-l.open.Done():
		return nil, net.ErrClosed
	}
}

func (l *listener) Close() error {
	l.close()
	return nil
}

func (l *listener) Addr() net.Addr { return net.TCPAddrFromAddrPort(l.host.addr) }
