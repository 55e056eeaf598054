package gossip_test

import (
	"net/netip"
	"sync"
	"testing"
	"time"

	"sheepdog/sheep/cluster/driver/gossip"
	"sheepdog/sheep/rpc/auth/authtest"
)

// guarded starts a cluster whose nodes have a key and sentinels. The leader comes first.
func guarded(t *testing.T, s *site, count int) (nodes []*node, willOf func(*node) gossip.Will) {
	var wills sync.Map
	keys := authtest.NewKeyring(t)
	nodes = form(t, func(seeds ...string) *node {
		n := s.newNode(seeds...)
		n.cfg.Keys, n.cfg.Sentinel = keys, func(w gossip.Will) { wills.Store(n, w) }
		return n
	}, count)
	leaderFirst(t, nodes)
	time.Sleep(time.Second)
	return nodes, func(n *node) gossip.Will {
		w, _ := wills.Load(n)
		return w.(gossip.Will)
	}
}

// execute sends a will from the machine of a node.
func (s *site) execute(n *node, w gossip.Will) {
	_, conn, err := s.Start(n.host()).Listen(netip.AddrPortFrom(n.host(), 1))
	if err != nil {
		s.t.Error(err)
		return
	}
	defer conn.Close()
	w.Execute(conn)
}

func members(n *node) int {
	count, _, _ := n.state()
	return count
}

// The times are those of the simulated clock.
func TestAProcessThatHasExitedIsExpelledBeforeItsLeaseEnds(t *testing.T) {
	for name, killed := range map[string][]int{"a voter": {1}, "the leader": {0}, "the leader and the next in turn": {0, 1}} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, s *site) {
				nodes, willOf := guarded(t, s, 5)
				var sentinels sync.WaitGroup
				defer sentinels.Wait()
				for _, i := range killed {
					nodes[i].kill()
					sentinels.Go(func() { s.execute(nodes[i], willOf(nodes[i])) })
					time.Sleep(100 * time.Millisecond)
				}
				time.Sleep(time.Second + 200*time.Millisecond)
				for _, n := range nodes[2:] {
					if got, want := members(n), len(nodes)-len(killed); got != want || n.Lease() != nil {
						t.Errorf("a node has %d members, want %d; its lease: %v", got, want, n.Lease())
					}
				}
			})
		})
	}
}

func TestOnlyItsOwnSealedNoticeEndsAProcess(t *testing.T) {
	simulate(t, func(t *testing.T, s *site) {
		nodes, willOf := guarded(t, s, 3)
		n := nodes[1]
		old := willOf(n)
		n.kill()
		n.start()
		awaitMembers(t, nodes, 3)
		time.Sleep(time.Second)
		plain := willOf(n)
		plain.Notice, _ = n.cfg.Keys.Unseal(plain.Notice)
		foreign := gossip.Will{Notice: authtest.NewKeyring(t).Seal(plain.Notice), To: plain.To}
		for name, w := range map[string]gossip.Will{"an earlier process": old, "no key": plain, "another key": foreign} {
			s.execute(n, w)
			time.Sleep(time.Second)
			if got := members(nodes[0]); got != 3 {
				t.Fatalf("after a notice of %s there are %d members", name, got)
			}
		}
		s.execute(n, willOf(n))
		if got := members(nodes[0]); got != 2 {
			t.Errorf("after the right notice there are %d members: the test proves nothing", got)
		}
	})
}
