package gossip

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"

	"golang.org/x/net/ipv4"
	"golang.org/x/net/ipv6"
)

// The multicast groups of beacons, with their UDP port. Routers forward neither: the time to
// live is 1.
const (
	groupIPv4 = "239.255.79.0:7899"
	groupIPv6 = "[ff12::7900]:7899"
)

// A multicastGroup is a socket whose writes go to its group.
type multicastGroup struct {
	*net.UDPConn
	group netip.AddrPort
}

func (g multicastGroup) Write(p []byte) (int, error) { return g.WriteToUDPAddrPort(p, g.group) }

// JoinMulticast joins the group of beacons on the network interface that has the address
// own. It is the Config.Multicast of a real machine.
func JoinMulticast(own netip.Addr) (io.ReadWriteCloser, error) {
	card, err := interfaceOf(own)
	if err != nil {
		return nil, err
	}
	network, group := "udp4", netip.MustParseAddrPort(groupIPv4)
	if own.Is6() {
		network, group = "udp6", netip.MustParseAddrPort(groupIPv6)
	}
	conn, err := net.ListenMulticastUDP(network, card, net.UDPAddrFromAddrPort(group))
	if err != nil {
		return nil, err
	}
	if own.Is6() { // other sheep may run on this machine
		err = ipv6.NewPacketConn(conn).SetMulticastLoopback(true)
	} else {
		err = ipv4.NewPacketConn(conn).SetMulticastLoopback(true)
	}
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return multicastGroup{conn, group}, nil
}

func interfaceOf(own netip.Addr) (*net.Interface, error) {
	cards, err := net.Interfaces()
	if err != nil {
		return nil, err
	}
	for _, card := range cards {
		addrs, _ := card.Addrs() // the interface may have just gone
		for _, a := range addrs {
			if p, err := netip.ParsePrefix(a.String()); err == nil && p.Addr().Unmap() == own {
				return &card, nil
			}
		}
	}
	return nil, fmt.Errorf("no network interface has the address %v", own)
}
