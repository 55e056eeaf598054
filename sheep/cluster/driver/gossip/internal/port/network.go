package port

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
)

// A Network gives a driver its sockets.
type Network interface {
	// Listen opens one port for streams and for packets. A zero address means all
	// addresses, and port 0 any free one. The listener's address is a *net.TCPAddr.
	Listen(at netip.AddrPort) (net.Listener, net.PacketConn, error)
	// Dial opens a stream to "host:port".
	Dial(ctx context.Context, addr string) (net.Conn, error)
	// IsLocal reports whether host resolves to own, or to another address of this machine.
	IsLocal(ctx context.Context, host string, own netip.Addr) bool
}

// System is TCP and UDP of the operating system.
type System struct{}

// Listen implements Network. It retries if the system has chosen a TCP port whose UDP port
// is in use.
func (System) Listen(at netip.AddrPort) (net.Listener, net.PacketConn, error) {
	host := ""
	if at.Addr().IsValid() {
		host = at.Addr().String()
	}
	for try := 0; ; try++ {
		tcp, err := net.Listen("tcp", net.JoinHostPort(host, fmt.Sprint(at.Port())))
		if err != nil {
			return nil, nil, err
		}
		number := tcp.Addr().(*net.TCPAddr).Port
		udp, err := net.ListenUDP("udp", &net.UDPAddr{IP: at.Addr().AsSlice(), Port: number})
		if err == nil {
			udp.SetReadBuffer(2 << 20) // gossip lives with less
			return tcp, udp, nil
		}
		tcp.Close()
		if at.Port() != 0 || try == 20 {
			return nil, nil, err
		}
	}
}

// Dial implements Network.
func (System) Dial(ctx context.Context, addr string) (net.Conn, error) {
	var d net.Dialer
	return d.DialContext(ctx, "tcp", addr)
}

// IsLocal implements Network.
func (System) IsLocal(ctx context.Context, host string, own netip.Addr) bool {
	addrs, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	if err != nil {
		return false
	}
	locals := []netip.Addr{own}
	interfaces, _ := net.InterfaceAddrs() // without them, own still counts
	for _, l := range interfaces {
		if p, err := netip.ParsePrefix(l.String()); err == nil {
			locals = append(locals, p.Addr().Unmap())
		}
	}
	return slices.ContainsFunc(addrs, func(a netip.Addr) bool { return slices.Contains(locals, a.Unmap()) })
}
