package gossip_test

import (
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"sheepdog/sheep/cluster"
)

// ended waits for the end of an incarnation that should end by itself.
func (n *node) ended() error {
	n.t.Helper()
	select {
	case err := <-n.done:
		return err
	case <-time.After(timeout):
		n.t.Fatalf("the node goes on after %v", timeout)
		return nil
	}
}

// TestSameSeedsOnAllNodesFormOneCluster starts nodes with one list of seeds, in
// which each finds itself, at once and one after the other.
func TestSameSeedsOnAllNodesFormOneCluster(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name  string
		pause func() time.Duration
	}{
		{"at once", func() time.Duration { return 0 }},
		{"one after the other", func() time.Duration { return rand.N(400 * time.Millisecond) }},
	} {
		t.Run(test.name, func(t *testing.T) {
			simulate(t, func(t *testing.T, s *site) {
				nodes := []*node{s.newNode(), s.newNode(), s.newNode()}
				var seeds []string
				for _, n := range nodes {
					seeds = append(seeds, n.addr())
				}
				last := s.newNode(seeds...) // is no seed
				last.start()
				for i, n := range nodes {
					n.cfg.Seeds = append(append([]string{}, seeds[i:]...), seeds[:i]...)
					n.start()
					time.Sleep(test.pause()) // the order of starts, no state
				}
				awaitMembers(t, append(nodes, last), 4)
			})
		})
	}
}

// TestNodeFollowsNobodyItDidNotName empties a node whose cluster still calls it,
// while its seed is dead.
func TestNodeFollowsNobodyItDidNotName(t *testing.T) {
	simulate(t, func(t *testing.T, s *site) {
		nodes := s.begin(3)
		n := nodes[2]
		n.stop()
		n.empty()
		n.cfg.Seeds = []string{s.newNode().addr()}
		n.start()
		await(t, "call of the old cluster", func() bool { return n.IsCalled() })
		if members, _, _ := n.state(); members != 0 || n.Lease() == nil {
			t.Errorf("the node has joined the cluster that calls it: %d members", members)
		}
		n.stop()
		n.cfg.Seeds = []string{nodes[0].addr()}
		n.start()
		awaitMembers(t, nodes, 3)
	})
}

// TestANodeThatLostItsDiskKeepsNobodyFromStarting stops all nodes, and empties the one that
// is the seed of the others. It begins a cluster before they start.
func TestANodeThatLostItsDiskKeepsNobodyFromStarting(t *testing.T) {
	simulate(t, func(t *testing.T, s *site) {
		nodes := s.begin(3)
		awaitVoters(t, nodes[0], 3, 0)
		want := propose(t, nodes, "begin")
		var wg sync.WaitGroup
		for _, n := range nodes {
			wg.Go(n.stop)
		}
		wg.Wait()
		first, others := nodes[0], nodes[1:]
		first.empty()
		first.cfg.InUse = unused
		first.start()
		awaitMembers(t, []*node{first}, 1)
		others[0].start()
		if err := first.ended(); !errors.Is(err, cluster.ErrRejoin) {
			t.Errorf("the founder ended with %v", err)
		}
		others[1].start()
		awaitMembers(t, others, 2)
		if got := propose(t, others, "on"); !slices.Equal(got[:len(want)], want) {
			t.Errorf("the log begins with %v, it was %v", got, want)
		}
	})
}

// TestFirstNodeThatLostItsDiskBeginsNoCluster empties the node that began the
// cluster, and starts it without a seed, as it was started first.
func TestFirstNodeThatLostItsDiskBeginsNoCluster(t *testing.T) {
	simulate(t, func(t *testing.T, s *site) {
		nodes := s.begin(3)
		first := nodes[0]
		first.stop()
		first.empty()
		first.cfg.InUse = unused
		heal := s.isolate(first, nodes[1:]) // it begins a cluster before it is called
		awaitMembers(t, []*node{first.start()}, 1)
		heal()
		if err := first.ended(); !errors.Is(err, cluster.ErrRejoin) {
			t.Fatalf("the founder ended with %v", err)
		}
		first.start() // and it remembers who called
		if err := first.ended(); err == nil || !strings.Contains(err.Error(), "--new-cluster") || errors.Is(err, cluster.ErrRejoin) {
			t.Fatalf("the node ended with %v", err)
		}
		first.cfg.NewCluster = true
		first.start()
		awaitMembers(t, []*node{first}, 1)
		awaitMembers(t, nodes[1:], 2)
		first.stop()
		first.empty()
		first.cfg.NewCluster = false
		first.cfg.Seeds = []string{first.addr(), nodes[1].addr(), nodes[2].addr()}
		first.start()
		awaitMembers(t, nodes, 3)
	})
}
