package gossip_test

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster/driver/gossip"
	"sheepdog/sheep/rpc/auth"
	"sheepdog/sheep/rpc/auth/authtest"
)

func TestKeyIsNeeded(t *testing.T) {
	t.Parallel()
	key, other := authtest.NewKeyring(t), authtest.NewKeyring(t)
	first := newNode(t)
	first.cfg.Keys = key
	first.start()
	awaitMembers(t, []*node{first}, 1)
	var strangers []*node
	for _, k := range []*auth.Keyring{nil, other} {
		n := newNode(t, first.addr())
		n.cfg.Keys = k
		strangers = append(strangers, n.start())
	}
	friend := newNode(t, first.addr())
	friend.cfg.Keys = key
	friend.start()
	awaitMembers(t, []*node{first, friend}, 2)
	propose(t, []*node{first, friend}, "secret")
	for _, n := range strangers {
		if err := <-n.done; !errors.Is(err, sheep.ErrDenied) {
			t.Errorf("a stranger has ended with %v, want a denial", err)
		}
		if members, messages, _ := n.state(); members != 0 || len(messages) != 0 || n.Lease() == nil {
			t.Errorf("a stranger was told of %d members and %v", members, messages)
		}
	}
	peers, err := first.Peers(t.Context())
	if err != nil || len(peers) != 2 {
		t.Errorf("the cluster knows %+v (%v)", peers, err)
	}
}

func TestNodeWithoutKeyIsNotHeardByOneWithKey(t *testing.T) {
	t.Parallel()
	first := newNode(t).start()
	awaitMembers(t, []*node{first}, 1)
	n := newNode(t, first.addr())
	n.cfg.Keys = authtest.NewKeyring(t)
	n.start()
	second := newNode(t, first.addr()).start()
	awaitMembers(t, []*node{first, second}, 2)
	if members, _, _ := n.state(); members != 0 {
		t.Errorf("the node with a key was told of %d members", members)
	}
}

// beginOnPurpose starts a node that keeps its empty cluster when another cluster calls it.
func beginOnPurpose(s *site) *node {
	n := s.newNode()
	n.cfg.NewCluster = true
	return n.start()
}

func TestNodeOfAnotherClusterIsRefused(t *testing.T) {
	simulate(t, func(t *testing.T, s *site) {
		a, b := s.newNode().start(), beginOnPurpose(s)
		awaitMembers(t, []*node{a}, 1)
		awaitMembers(t, []*node{b}, 1)
		c := s.newNode(a.addr()).start()
		awaitMembers(t, []*node{a, c}, 2)
		c.stop()
		a.stop() // nobody of its cluster is left, and then it asks the other
		c.cfg.Seeds = []string{b.addr()}
		c.start()
		select {
		case err := <-c.done:
			if err == nil || !strings.Contains(err.Error(), "another cluster") {
				t.Errorf("Run returned %v", err)
			}
		case <-time.After(timeout):
			t.Error("the node of another cluster was not refused")
		}
	})
}

// TestAnotherClusterExpelsNobody has a member lose the others. One of the addresses that
// it knows is that of another cluster's leader by now.
func TestAnotherClusterExpelsNobody(t *testing.T) {
	simulate(t, func(t *testing.T, s *site) {
		other := beginOnPurpose(s)
		nodes := s.begin(3)
		awaitVoters(t, nodes[0], 3, 0)
		n := nodes[2]
		n.stop()
		n.cfg.Seeds = []string{other.addr()}
		n.start()
		awaitMembers(t, nodes, 3)
		nodes[0].stop()
		nodes[1].stop()
		await(t, "end of the lease", func() bool { return n.Lease() != nil })
		time.Sleep(5 * time.Second) // for questions, of which there is no sign if they change nothing
		nodes[0].start()
		awaitMembers(t, []*node{n, nodes[0]}, 2)
		select {
		case err := <-n.done:
			t.Errorf("Run returned %v", err)
		default:
		}
	})
}

// TestACopyOfANodeIsRefused copies a directory, and starts both copies: that of the leader
// and that of a follower; at last the copy is first.
func TestACopyOfANodeIsRefused(t *testing.T) {
	simulate(t, func(t *testing.T, s *site) {
		nodes := s.begin(3)
		awaitVoters(t, nodes[0], 3, 0)
		refused := func(n *node) {
			t.Helper()
			select {
			case err := <-n.done:
				if err == nil || !strings.Contains(err.Error(), "is a copy of") {
					t.Errorf("Run returned %v", err)
				}
			case <-time.After(timeout):
				t.Error("the copy was not refused")
			}
		}
		copied := func(n *node) *node {
			t.Helper()
			n.stop()
			c := s.newNode(nodes[1].addr())
			c.disk = n.disk.Kill()
			return c
		}
		for _, n := range []*node{nodes[0], nodes[2]} {
			c := copied(n)
			n.start()
			awaitMembers(t, nodes, 3)
			refused(c.start())
		}
		c := copied(nodes[2])
		awaitMembers(t, []*node{nodes[0], nodes[1], c.start()}, 3)
		refused(nodes[2].start())
		propose(t, []*node{nodes[0], nodes[1], c}, "end")
	})
}

func TestSeedsMayNameTheNodeItself(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	n.cfg.Seeds = []string{n.addr(), fmt.Sprintf("localhost:%d", n.cfg.Advertise.Port())}
	n.start()
	awaitMembers(t, []*node{n}, 1)
}

func TestConfigThatCannotWorkIsRefused(t *testing.T) {
	tests := []struct {
		name   string
		change func(*gossip.Config)
	}{
		{"expulsion before the end of the lease", func(c *gossip.Config) { c.ExpelAfter = c.Lease }},
		{"a lease that is not renewed in time", func(c *gossip.Config) { c.Heartbeat = c.Lease }},
		{"no address", func(c *gossip.Config) { c.Advertise = netip.AddrPort{} }},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			n := newNode(t)
			test.change(&n.cfg)
			n.start()
			if err := <-n.done; err == nil {
				t.Error("Run returned nil")
			}
		})
	}
}
