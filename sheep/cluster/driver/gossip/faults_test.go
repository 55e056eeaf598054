package gossip_test

import (
	"slices"
	"testing"
	"time"
)

// leaderFirst waits until all nodes vote, and moves the leader to the front.
func leaderFirst(t *testing.T, nodes []*node) {
	t.Helper()
	awaitVoters(t, nodes[0], len(nodes), 0)
	await(t, "leader", func() bool {
		i := slices.IndexFunc(nodes, func(n *node) bool { return n.Leads() })
		if i > 0 {
			nodes[0], nodes[i] = nodes[i], nodes[0]
		}
		return i >= 0
	})
}

// keeps fails the test unless the nodes agree on a log that begins with want.
func keeps(t *testing.T, nodes []*node, want []string) {
	t.Helper()
	if got := propose(t, nodes, "last"); len(got) < len(want) || !slices.Equal(got[:len(want)], want) {
		t.Errorf("the log begins with %v, it was %v", got, want)
	}
}

// TestAMemberIsExpelledAfterItsLease has the leader or another voter fail, and come back.
func TestAMemberIsExpelledAfterItsLease(t *testing.T) {
	t.Parallel()
	faults := map[string]func(s *site, n *node, others []*node) (repair func()){
		"killed":      func(_ *site, n *node, _ []*node) func() { n.kill(); return func() {} },
		"powered off": func(_ *site, n *node, _ []*node) func() { n.powerOff(); return func() {} },
		"frozen":      func(_ *site, n *node, _ []*node) func() { n.process.Freeze(); return n.process.Thaw },
		"cut off":     (*site).isolate,
	}
	for name, fault := range faults {
		for i, who := range []string{"the leader", "a voter"} {
			t.Run(who+" is "+name, func(t *testing.T) {
				simulate(t, func(t *testing.T, s *site) {
					nodes := s.begin(3)
					leaderFirst(t, nodes)
					propose(t, nodes, "before")
					n, others := nodes[i], slices.Delete(slices.Clone(nodes), i, i+1)
					repair := fault(s, n, others)
					await(t, "expulsion", func() bool { members, _, _ := others[0].state(); return members == 2 })
					if n.Lease() == nil {
						t.Error("the expelled member has a lease")
					}
					want := propose(t, others, "without")
					repair()
					t.Log("the expelled member has ended with:", n.ended())
					n.start()
					awaitMembers(t, nodes, 3)
					keeps(t, nodes, want)
				})
			})
		}
	}
}

func TestAShortFreezeExpelsNobody(t *testing.T) {
	simulate(t, func(t *testing.T, s *site) {
		nodes := s.begin(3)
		leaderFirst(t, nodes)
		nodes[1].process.Freeze()
		time.Sleep(3 * time.Second)
		nodes[1].process.Thaw()
		time.Sleep(20 * time.Second)
		awaitMembers(t, nodes, 3)
	})
}

func TestTheLogSurvivesAPowerCutOfAllNodes(t *testing.T) {
	simulate(t, func(t *testing.T, s *site) {
		nodes := s.begin(5)
		leaderFirst(t, nodes)
		propose(t, nodes, "in a snapshot")
		for _, n := range nodes {
			if err := n.Compact(); err != nil {
				t.Fatal(err)
			}
		}
		want := propose(t, nodes, "in the log")
		for _, n := range nodes {
			n.powerOff()
		}
		for _, n := range nodes {
			n.start()
		}
		awaitMembers(t, nodes, 5)
		keeps(t, nodes, want)
	})
}
