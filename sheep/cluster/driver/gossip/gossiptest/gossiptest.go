// Package gossiptest simulates the surroundings of the gossip driver: network, disk and
// clock. Several real drivers then run in one bubble of testing/synctest, where their
// time-outs cost no real time. They open no socket and no file.
//
// A test starts a Process on a Network for each run of a driver. It may kill, power off or
// freeze the process, and cut routes. The driver keeps its state in one file of a vfs.FS,
// so package vfstest supplies power cuts, copies and errors of the disk.
//
// Nothing can stop a goroutine. A killed driver runs on without a network until the test
// ends its context, and for a few seconds more. Its successor needs a copy of the disk, as
// vfstest.Memory.Crash returns it. A frozen driver runs on too, but unheard and deaf.
package gossiptest

import (
	"context"
	"net/netip"
	"sync"
	"testing"
	"time"

	"sheepdog/sheep/cluster/driver/gossip"
	"sheepdog/sheep/store/vfs"
)

// A Network connects hosts in memory. Streams and packets have a small random latency.
type Network struct {
	mu      sync.Mutex
	hosts   map[netip.Addr]*Process // guarded by mu; the latest process of each host
	cuts    map[route]bool          // guarded by mu
	changed chan struct{}           // guarded by mu; closed and replaced at each fault and repair
	port    uint16                  // guarded by mu; counts the streams
	ended   bool                    // guarded by mu; the test is over
}

// A route is one direction between two hosts.
type route struct{ from, to netip.Addr }

// NewNetwork returns a network without hosts. The caller runs inside testing/synctest, and
// ends its drivers in cleanups that it registers later.
func NewNetwork(t testing.TB) *Network {
	n := &Network{hosts: map[netip.Addr]*Process{}, cuts: map[route]bool{}, changed: make(chan struct{})}
	t.Cleanup(func() {
		n.change(func() { n.ended = true })
		time.Sleep(time.Minute) // goroutines of Raft and memberlist outlive a driver by their time-outs
	})
	return n
}

// Cut drops the packets that one host sends to another, and holds back its streams.
func (n *Network) Cut(from, to netip.Addr) { n.change(func() { n.cuts[route{from, to}] = true }) }

// Heal undoes Cut. The streams deliver what was held back.
func (n *Network) Heal(from, to netip.Addr) { n.change(func() { delete(n.cuts, route{from, to}) }) }

// change calls f under the lock, and wakes all who wait for the network.
func (n *Network) change(f func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	f()
	close(n.changed)
	n.changed = make(chan struct{})
}

// passesLocked reports whether traffic gets from one host to the other now.
func (n *Network) passesLocked(from, to netip.Addr) bool {
	src, dst := n.hosts[from], n.hosts[to]
	return dst != nil && !src.off && !dst.off && !n.cuts[route{from, to}]
}

// A Process is the one daemon of a host, from its start to its death.
type Process struct {
	net  *Network
	addr netip.Addr

	ports  map[uint16]*port // guarded by net.mu
	dead   bool             // guarded by net.mu
	off    bool             // guarded by net.mu; its host has no power
	frozen bool             // guarded by net.mu
}

var _ gossip.Network = (*Process)(nil)

// Start powers a host and starts a process on it. It kills the host's previous process.
func (n *Network) Start(host netip.Addr) *Process {
	p := &Process{net: n, addr: host, ports: map[uint16]*port{}}
	n.change(func() {
		if old := n.hosts[host]; old != nil {
			old.dead = true
		}
		n.hosts[host] = p
	})
	return p
}

// Config returns the configuration of a driver in this process. It has the default times
// and the default port. Drivers may use it one after the other.
func (p *Process) Config(disk vfs.FS, seeds ...netip.Addr) gossip.Config {
	at := netip.AddrPortFrom(p.addr, gossip.DefaultPort)
	cfg := gossip.Config{
		Bind: at, Advertise: at, Network: p,
		OpenStorage: func() (gossip.Storage, error) { return OpenStorage(disk) },
		Clock:       func() int64 { return time.Now().UnixNano() },
	}
	for _, seed := range seeds {
		cfg.Seeds = append(cfg.Seeds, netip.AddrPortFrom(seed, gossip.DefaultPort).String())
	}
	return cfg
}

// Kill is SIGKILL: the host closes the streams of the process, and refuses new ones.
func (p *Process) Kill() { p.net.change(func() { p.dead = true }) }

// PowerOff kills the process and silences its host. The others find their streams closed
// only after the next Start.
func (p *Process) PowerOff() { p.net.change(func() { p.dead, p.off = true, true }) }

// Freeze is SIGSTOP as the others see it: the host takes streams and packets, but the
// process neither reads nor sends.
func (p *Process) Freeze() { p.net.change(func() { p.frozen = true }) }

// Thaw undoes Freeze.
func (p *Process) Thaw() { p.net.change(func() { p.frozen = false }) }

func (p *Process) isDeadLocked() bool { return p.dead || p.net.ended }

// IsLocal implements gossip.Network. Hosts have no names.
func (p *Process) IsLocal(_ context.Context, host string, _ netip.Addr) bool {
	return host == p.addr.String()
}
