package gossip_test

import (
	"log/slog"
	"net/netip"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"sheepdog/sheep/cluster/driver/gossip"
	"sheepdog/sheep/cluster/driver/gossip/gossiptest"
	"sheepdog/sheep/store/vfs"
	"sheepdog/sheep/store/vfs/vfstest"
)

// A site has simulated machines. Their drivers have the default times.
type site struct {
	*gossiptest.Network
	t    *testing.T
	last netip.Addr // of the newest host

	dials, requests atomic.Int64 // of all nodes; see countingNetwork
}

// simulate runs a test under synctest.
func simulate(t *testing.T, test func(*testing.T, *site)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		test(t, &site{Network: gossiptest.NewNetwork(t), t: t, last: netip.AddrFrom4([4]byte{10})})
	})
}

// newNode makes a node with a host and a disk of its own.
func (s *site) newNode(seeds ...string) *node {
	n := &node{t: s.t, site: s}
	n.cfg.Seeds = seeds
	n.cfg.Log = slog.New(slog.NewTextHandler(s.t.Output(), &slog.HandlerOptions{Level: level()})).With("self", s.last.Next())
	n.move()
	n.empty()
	return n
}

// begin starts a cluster of count nodes.
func (s *site) begin(count int) []*node {
	s.t.Helper()
	return form(s.t, s.newNode, count)
}

// isolate cuts n off from the others, or undoes that.
func (s *site) isolate(n *node, others []*node) (heal func()) {
	each := func(f func(from, to netip.Addr)) {
		for _, o := range others {
			f(n.host(), o.host())
			f(o.host(), n.host())
		}
	}
	each(s.Cut)
	return func() { each(s.Heal) }
}

// The following methods are for nodes of a site.

func (n *node) host() netip.Addr { return n.cfg.Advertise.Addr() }

// move gives the node another address.
func (n *node) move() {
	n.site.last = n.site.last.Next()
	n.cfg.Bind = netip.AddrPortFrom(n.site.last, gossip.DefaultPort)
	n.cfg.Advertise = n.cfg.Bind
}

// empty gives the node an empty disk.
func (n *node) empty() { n.disk = vfstest.NewMemory(1 << 30) }

// boot starts a process for the next driver.
func (n *node) boot() {
	n.process = n.site.Start(n.host())
	cfg := n.process.Config(n.hangable())
	n.cfg.Network, n.cfg.OpenStorage, n.cfg.Clock = countingNetwork{cfg.Network, n.site}, cfg.OpenStorage, cfg.Clock
	if n.cfg.Multicast != nil {
		n.cfg.Multicast = n.process.JoinMulticast
	}
}

// hangable returns the node's disk as hangDisk affects it.
func (n *node) hangable() vfs.FS {
	return vfstest.Hooked(n.disk, func(vfstest.Op, string) error {
		if hung := n.hung.Load(); hung != nil {
			<-*hung
		}
		return nil
	})
}

// hangDisk has the disk take no write until release is called.
func (n *node) hangDisk() (release func()) {
	hung := make(chan struct{})
	n.hung.Store(&hung)
	return func() { close(hung) }
}

// kill ends the process without a leave.
func (n *node) kill() {
	n.process.Kill()
	n.disk = n.disk.Kill()
	n.cancel()
}

// powerOff also loses what the disk has not synced.
func (n *node) powerOff() {
	n.process.PowerOff()
	n.disk = n.disk.Crash(nil)
	n.cancel()
}
