// Package wiretest makes connections that seem to come from other hosts. Tests of servers
// need them to show what one host can do to another. They work under testing/synctest.
package wiretest

import (
	"net"
	"net/netip"
)

// Pipe is net.Pipe, but the server's end says that the client is at host.
func Pipe(host string) (client, server net.Conn) {
	client, server = net.Pipe()
	return client, conn{server, netip.AddrPortFrom(netip.MustParseAddr(host), 1)}
}

type conn struct {
	net.Conn
	remote netip.AddrPort
}

func (c conn) RemoteAddr() net.Addr { return net.TCPAddrFromAddrPort(c.remote) }
