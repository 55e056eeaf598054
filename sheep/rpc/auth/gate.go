package auth

import (
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"

	"sheepdog/sheep"
)

// A Policy says whom a node serves. The zero value is an open node.
type Policy struct {
	Keys    *Keyring
	Encrypt bool // connections that prove a key use TLS

	// Clients are the hosts that need no key to use disks over the native protocol.
	Clients      Hosts
	ClientsAdmin bool // all of these clients may administer, too

	NoLoopback bool // the loopback needs an entry in each door's Hosts, like any other host
}

// Hosts are the networks that one door of a node admits.
type Hosts []netip.Prefix

// Admits reports whether a door with the given list admits conn without a key. A UNIX
// socket needs no entry, because its file mode guards it.
func (p Policy) Admits(list Hosts, conn net.Conn) bool {
	host := tcpAddr(conn.RemoteAddr()).Addr()
	_, unix := conn.LocalAddr().(*net.UnixAddr)
	return unix || host.IsLoopback() && !p.NoLoopback || slices.ContainsFunc(list, func(n netip.Prefix) bool { return n.Contains(host) })
}

// keyless returns the role that a closed node gives to a connection without a key.
func (p Policy) keyless(conn net.Conn) sheep.Role {
	switch {
	case !p.Admits(p.Clients, conn):
		return sheep.RoleStranger
	case p.ClientsAdmin:
		return sheep.RoleAdmin
	}
	return sheep.RoleClient
}

// A Gate applies a Policy to the connections of a node. It is safe for concurrent use.
type Gate struct {
	policy Policy
	addrs  []netip.AddrPort
	lobby  Lobby

	unlisted sync.Map // *Pass → netip.Addr; see Unlisted
}

// NewGate returns the gate of the node that advertises addrs.
func NewGate(policy Policy, addrs ...netip.AddrPort) *Gate {
	return &Gate{policy: policy, addrs: addrs}
}

// Enter returns the pass of a new connection. A stranger waits in a Lobby until it has
// proved a key. The caller calls Leave when the connection has ended.
func (g *Gate) Enter(conn net.Conn) *Pass {
	p := &Pass{gate: g, conn: conn, unwatch: func() {}, leaveLobby: func() {}}
	switch keyless := g.policy.keyless(conn); {
	case g.policy.Keys.Open():
		p.grant(sheep.RoleNode, None(), keyless)
		if host := tcpAddr(conn.RemoteAddr()).Addr(); keyless == sheep.RoleStranger && host.IsValid() {
			g.unlisted.Store(p, host)
		}
	case keyless == sheep.RoleStranger:
		p.Park()
	default:
		p.role.Store(uint32(keyless))
	}
	return p
}

// Unlisted returns, sorted, the hosts of the connected clients that would be strangers if
// the node closed.
func (g *Gate) Unlisted() []netip.Addr {
	var hosts []netip.Addr
	for _, host := range g.unlisted.Range {
		hosts = append(hosts, host.(netip.Addr))
	}
	slices.SortFunc(hosts, netip.Addr.Compare)
	return slices.Compact(hosts)
}

// A Pass holds the role of one connection. It closes the connection when the retirement of
// a key makes that a stranger. Any goroutine may call Role and Encrypted. The other methods
// belong to the goroutine that reads the connection.
type Pass struct {
	gate *Gate
	conn net.Conn
	role atomic.Uint32

	key        Key  // that the role depends on
	encrypted  bool // set before the first request
	unwatch    func()
	leaveLobby func()
}

// Role returns the present role.
func (p *Pass) Role() sheep.Role { return sheep.Role(p.role.Load()) }

// Encrypted reports whether the connection has proved an accepted key, and uses TLS.
func (p *Pass) Encrypted() bool { return p.encrypted }

// Keyed reports whether the connection has proved a secret key.
func (p *Pass) Keyed() bool { return p.key != None() }

// Park puts the connection into the lobby, until it proves a key or MarkNode is called.
func (p *Pass) Park() { p.leaveLobby = p.gate.lobby.Enter(p.conn) }

// MarkNode records that a node is at the other end. If that has proved no key, it will not
// become a client when this node closes: it has to dial again.
func (p *Pass) MarkNode() {
	p.leaveLobby()
	p.grant(p.Role(), p.key, sheep.RoleStranger)
}

// Leave releases the pass.
func (p *Pass) Leave() {
	p.leaveLobby()
	p.unwatch()
	p.gate.unlisted.Delete(p)
}

// grant gives the connection role until key retires, and the role after from then on.
func (p *Pass) grant(role sheep.Role, key Key, after sheep.Role) {
	p.unwatch()
	p.gate.unlisted.Delete(p)
	p.key = key
	p.role.Store(uint32(role))
	p.unwatch = p.gate.policy.Keys.OnRetire(key, func() {
		if after == sheep.RoleStranger {
			p.conn.Close() // first: a peer repeats a request that is lost, but not one that is denied
		}
		p.role.Store(uint32(after))
	})
}
