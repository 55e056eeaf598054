package gossiptest

import (
	"io"
	"maps"
	"net"
	"net/netip"
	"slices"
)

// multicastPort is where a process receives what is sent to the group.
const multicastPort = 7899

// A group is a process's membership of the one multicast group of the network.
type group struct{ *port }

// JoinMulticast is a gossip.Config.Multicast. Cuts apply to its datagrams, too.
func (p *Process) JoinMulticast(netip.Addr) (io.ReadWriteCloser, error) {
	l, _, err := p.Listen(netip.AddrPortFrom(p.addr, multicastPort))
	if err != nil {
		return nil, err
	}
	return group{l.(*port)}, nil
}

func (g group) Read(b []byte) (int, error) {
	n, _, err := g.ReadFrom(b)
	return n, err
}

func (g group) Write(b []byte) (int, error) {
	n := g.owner.net
	n.mu.Lock()
	hosts := slices.Collect(maps.Keys(n.hosts))
	n.mu.Unlock()
	for _, host := range hosts {
		if _, err := g.WriteTo(b, net.UDPAddrFromAddrPort(netip.AddrPortFrom(host, multicastPort))); err != nil {
			return 0, err
		}
	}
	return len(b), nil
}
