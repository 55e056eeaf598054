package gossip_test

import (
	"errors"
	"io"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"sheepdog/sheep/cluster"
	"sheepdog/sheep/cluster/driver/gossip"
	"sheepdog/sheep/rpc/auth"
	"sheepdog/sheep/rpc/auth/authtest"
)

func unused() bool { return false }

// newNeighbours makes nodes with a key and multicast, and without seeds. They are not in use.
func (s *site) newNeighbours(keys *auth.Keyring, count int) []*node {
	var nodes []*node
	for range count {
		n := s.newNode()
		n.cfg.Keys, n.cfg.InUse = keys, unused
		n.cfg.Multicast = func(netip.Addr) (io.ReadWriteCloser, error) { panic("boot replaces this") }
		nodes = append(nodes, n)
	}
	return nodes
}

// beginInUse starts a cluster of neighbours that is in use.
func (s *site) beginInUse(keys *auth.Keyring, count int) []*node {
	nodes := s.newNeighbours(keys, count)
	for _, n := range nodes {
		n.cfg.InUse = nil
		n.start()
	}
	awaitMembers(s.t, nodes, count)
	return nodes
}

// awaitOneCluster restarts the nodes that ask for it, as sheep does, until all are members
// of one cluster. It returns the nodes that have restarted.
func awaitOneCluster(t *testing.T, nodes []*node) (moved []*node) {
	t.Helper()
	await(t, "single cluster", func() bool {
		complete := true
		for _, n := range nodes {
			select {
			case err := <-n.done:
				if !errors.Is(err, cluster.ErrRejoin) {
					t.Fatalf("the node at %s ended with %v", n.addr(), err)
				}
				moved = append(moved, n.start())
			default:
			}
			members, _, _ := n.state()
			complete = complete && members == len(nodes) && n.Lease() == nil
		}
		return complete
	})
	propose(t, nodes, "together")
	return moved
}

// beginApart has each node found a cluster while it is cut off, and returns the repair.
func (s *site) beginApart(nodes []*node) (heal func()) {
	var heals []func()
	for i, n := range nodes {
		heals = append(heals, s.isolate(n, nodes[i+1:]))
		n.start()
	}
	for _, n := range nodes {
		awaitMembers(s.t, []*node{n}, 1)
	}
	return func() {
		for _, heal := range heals {
			heal()
		}
	}
}

func TestNeighboursThatStartAtOnceFoundOneCluster(t *testing.T) {
	simulate(t, func(t *testing.T, s *site) {
		nodes := s.newNeighbours(authtest.NewKeyring(t), 5)
		stranger := s.newNeighbours(authtest.NewKeyring(t), 1)[0].start()
		for _, n := range nodes {
			n.start()
		}
		if moved := awaitOneCluster(t, nodes); len(moved) > 0 {
			t.Errorf("%d nodes had to give up a cluster", len(moved))
		}
		awaitMembers(t, []*node{stranger}, 1)
	})
}

func TestEmptyClustersThatMeetBecomeOne(t *testing.T) {
	simulate(t, func(t *testing.T, s *site) {
		nodes := s.newNeighbours(authtest.NewKeyring(t), 4)
		heal := s.beginApart(nodes)
		for _, n := range nodes {
			propose(t, []*node{n}, "apart") // nodes log messages before a format, too
		}
		heal()
		awaitOneCluster(t, nodes)
	})
}

func TestEmptyClustersWithoutMulticastBecomeOneBySeeds(t *testing.T) {
	simulate(t, func(t *testing.T, s *site) {
		nodes := s.newNeighbours(authtest.NewKeyring(t), 3)
		for _, n := range nodes {
			n.cfg.Multicast = nil
		}
		s.beginApart(nodes)()
		for _, n := range nodes[1:] {
			n.stop()
			n.cfg.Seeds = []string{nodes[0].addr()}
			n.start()
		}
		awaitOneCluster(t, nodes)
	})
}

func TestAFounderThatLostItsDiskReturnsToItsCluster(t *testing.T) {
	for name, tt := range map[string]struct{ cutOff, multicast bool }{
		"at once": {false, true}, "after it has founded another": {true, true},
		"by a call": {false, false}, "by a late call": {true, false},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, s *site) {
				nodes := s.beginInUse(authtest.NewKeyring(t), 3)
				awaitVoters(t, nodes[0], 3, 0)
				want, first := propose(t, nodes, "begin"), nodes[0]
				time.Sleep(5 * time.Second) // gossip spreads the addresses
				first.stop()
				first.empty()
				first.cfg.InUse = unused
				if !tt.multicast {
					first.cfg.Multicast = nil
				}
				if tt.cutOff {
					heal := s.isolate(first, nodes[1:])
					awaitMembers(t, []*node{first.start()}, 1)
					heal()
				} else {
					first.start()
				}
				if moved := awaitOneCluster(t, nodes); slices.ContainsFunc(moved, func(n *node) bool { return n != first }) {
					t.Error("a node has left the cluster that is in use")
				}
				if _, got, _ := first.state(); !slices.Equal(got[:len(want)], want) {
					t.Errorf("the log is %v, it began with %v", got, want)
				}
			})
		})
	}
}

func TestClustersInUseStayApartAndANewNodeDoesNotGuess(t *testing.T) {
	simulate(t, func(t *testing.T, s *site) {
		nodes := s.newNeighbours(authtest.NewKeyring(t), 3)
		nodes[0].cfg.InUse, nodes[1].cfg.NewCluster = nil, true
		s.beginApart(nodes[:2])()
		if err := nodes[2].start().ended(); err == nil || !strings.Contains(err.Error(), "choose one with -c gossip:ADDRESS") {
			t.Errorf("the new node ended with %v", err)
		}
		nodes[2].cfg.Seeds = []string{nodes[1].addr()}
		nodes[2].start()
		time.Sleep(time.Minute)
		awaitMembers(t, nodes[:1], 1)
		awaitMembers(t, nodes[1:], 2)
	})
}

func TestAClusterThatComesIntoUseAtTheLastMomentIsKept(t *testing.T) {
	simulate(t, func(t *testing.T, s *site) {
		nodes := s.newNeighbours(authtest.NewKeyring(t), 2)
		nodes[1].cfg.InUse = nil
		heal := s.beginApart(nodes)
		want := propose(t, nodes[:1], "format")
		heal()
		if err := nodes[0].ended(); !errors.Is(err, cluster.ErrRejoin) {
			t.Fatalf("the node ended with %v", err)
		}
		nodes[0].cfg.InUse = nil
		awaitMembers(t, []*node{nodes[0].start()}, 1)
		if _, got, _ := nodes[0].state(); !slices.Equal(got, want) {
			t.Errorf("the log is %v, it was %v", got, want)
		}
	})
}

// joinGroup returns the multicast group as a further host sees it.
func (s *site) joinGroup() (io.ReadWriteCloser, netip.AddrPort) {
	n := s.newNode()
	group, err := s.Start(n.host()).JoinMulticast(n.host())
	if err != nil {
		s.t.Fatal(err)
	}
	return group, n.cfg.Advertise
}

func TestReplayedAndAlteredBeaconsDoNoHarm(t *testing.T) {
	simulate(t, func(t *testing.T, s *site) {
		keys := authtest.NewKeyring(t)
		group, _ := s.joinGroup()
		gone := s.beginInUse(keys, 1)[0]
		beacon := make([]byte, 200)
		size, _ := group.Read(beacon)
		gone.stop()
		n := s.newNeighbours(keys, 1)[0].start()
		await(t, "founding among replays", func() bool {
			group.Write(beacon[:size])
			for i := range size {
				altered := slices.Clone(beacon[:size])
				altered[i]++
				group.Write(altered)
				group.Write(beacon[:i])
			}
			time.Sleep(200 * time.Millisecond)
			return n.Lease() == nil
		})
		if got := n.Neighbours(); !slices.Equal(got, []string{gone.addr()}) {
			t.Errorf("the node asks %v", got)
		}
	})
}

func TestOneMachineOfANetworkCreatesTheKey(t *testing.T) {
	simulate(t, func(t *testing.T, s *site) {
		holders := make(chan netip.Addr)
		find := func() netip.Addr {
			group, own := s.joinGroup()
			go func() {
				holder, found := gossip.FindKeyHolder(group, own)
				if found == (holder == own.Addr()) {
					t.Errorf("%v finds %v: %v", own, holder, found)
				}
				holders <- holder
			}()
			return own.Addr()
		}
		for _, want := range slices.Repeat([]netip.Addr{find(), find(), find()}[:1], 3) {
			if got := <-holders; got != want {
				t.Errorf("got %v, want the lowest address %v", got, want)
			}
		}
		find()
		keyed := s.newNeighbours(authtest.NewKeyring(t), 1)[0].start()
		if got := <-holders; got != keyed.host() {
			t.Errorf("got %v, want the machine with a key, %v", got, keyed.host())
		}
	})
}
