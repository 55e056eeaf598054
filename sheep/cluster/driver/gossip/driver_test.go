package gossip_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"
)

func TestVotersAreOddAndReplaced(t *testing.T) {
	simulate(t, func(t *testing.T, s *site) {
		first := s.newNode().start()
		nodes := []*node{first}
		for i, want := range [][2]int{{1, 0}, {1, 1}, {3, 0}, {3, 1}, {5, 0}, {5, 1}} {
			if i > 0 {
				nodes = append(nodes, s.newNode(first.addr()).start())
			}
			awaitMembers(t, nodes, i+1)
			awaitVoters(t, first, want[0], want[1])
		}
		nodes[2].stop()
		awaitVoters(t, first, 5, 0)
		first.stop() // the leader; the others remember each other
		rest := append(slices.Clone(nodes[1:2]), nodes[3:]...)
		awaitMembers(t, rest, 4)
		propose(t, rest, "later")
	})
}

func TestEachNodeRestartsInTurn(t *testing.T) {
	simulate(t, func(t *testing.T, s *site) {
		nodes := s.begin(3)
		propose(t, nodes, "first")
		want := len(nodes) // one of each
		for i, n := range nodes {
			n.stop()
			n.cfg.Seeds = nil // its peers are remembered
			n.start()
			awaitMembers(t, nodes, 3)
			want += len(nodes)
			got := propose(t, nodes, fmt.Sprintf("round%d", i))
			slices.Sort(got)
			if n := len(slices.Compact(got)); n != want { // one may have been logged twice
				t.Fatalf("%d messages after restart %d, want %d: %v", n, i, want, got)
			}
		}
	})
}

func TestAllNodesRestartInAnyOrder(t *testing.T) {
	simulate(t, func(t *testing.T, s *site) {
		nodes := s.begin(3)
		awaitVoters(t, nodes[0], 3, 0)
		want := propose(t, nodes, "begin")
		for round, order := range [][]int{{0, 1, 2}, {2, 1, 0}, {1, 0, 2}} {
			var wg sync.WaitGroup
			for _, n := range nodes {
				wg.Go(n.stop)
			}
			wg.Wait()
			_, _, before := nodes[0].state()
			for _, i := range order {
				nodes[i].start()
			}
			awaitMembers(t, nodes, 3)
			got := propose(t, nodes, fmt.Sprintf("round%d", round))
			if !slices.Equal(got[:len(want)], want) {
				t.Fatalf("the log begins with %v after restart %d, it was %v", got, round, want)
			}
			if _, _, after := nodes[0].state(); after <= before {
				t.Fatalf("index %d after %d", after, before)
			}
			want = got
		}
	})
}

func TestNodesMayMove(t *testing.T) {
	simulate(t, func(t *testing.T, s *site) {
		nodes := s.begin(3)
		awaitVoters(t, nodes[0], 3, 0)
		want := propose(t, nodes, "begin")
		nodes[1].stop()
		nodes[1].move()
		nodes[1].start()
		awaitMembers(t, nodes, 3)
		want = append(want, propose(t, nodes, "one")[len(want):]...)

		var wg sync.WaitGroup
		for _, n := range nodes {
			wg.Go(n.stop)
		}
		wg.Wait()
		for _, n := range nodes {
			n.move()
		}
		for _, n := range nodes { // none of the addresses that they remember is right
			n.cfg.Seeds = []string{nodes[0].addr()}
			n.start()
		}
		awaitMembers(t, nodes, 3)
		if got := propose(t, nodes, "all"); !slices.Equal(got[:len(want)], want) {
			t.Fatalf("the log begins with %v, it was %v", got, want)
		}
	})
}

// TestNodesMayExchangeAddresses has all nodes start with the address of another one:
// whoever leads must not keep its former address from its new node.
func TestNodesMayExchangeAddresses(t *testing.T) {
	simulate(t, func(t *testing.T, s *site) {
		nodes := s.begin(4)
		awaitVoters(t, nodes[0], 3, 1)
		for round := range 2 {
			var wg sync.WaitGroup
			for _, n := range nodes {
				wg.Go(n.stop)
			}
			wg.Wait()
			first := nodes[0].cfg
			for i, n := range nodes {
				from := first
				if i+1 < len(nodes) {
					from = nodes[i+1].cfg
				}
				n.cfg.Bind, n.cfg.Advertise = from.Bind, from.Advertise
			}
			for _, i := range rand.Perm(len(nodes)) {
				nodes[i].start()
			}
			awaitMembers(t, nodes, len(nodes))
			propose(t, nodes, fmt.Sprint("round ", round))
		}
	})
}

func TestANodeWithANewDiskHasItsOldAddress(t *testing.T) {
	simulate(t, func(t *testing.T, s *site) {
		nodes := s.begin(3)
		awaitVoters(t, nodes[0], 3, 0)
		propose(t, nodes, "begin")
		nodes[2].stop()
		nodes[2].empty()
		nodes[2].cfg.Seeds = []string{nodes[0].addr()}
		nodes[2].start()
		awaitMembers(t, nodes, 3)
		awaitVoters(t, nodes[0], 3, 0)
		propose(t, nodes, "end")
	})
}

func TestANodeExpelledBeforeItsJoinIsAnsweredRejoins(t *testing.T) {
	simulate(t, func(t *testing.T, s *site) {
		nodes := s.begin(2)
		nodes[1].stop()
		nodes[1].live() // as if it were the same incarnation, whose join was logged already
		nodes[1].awaitRejoin()
		awaitMembers(t, nodes, 2)
	})
}

func TestSnapshotsShortenTheLog(t *testing.T) {
	simulate(t, func(t *testing.T, s *site) {
		first := s.newNode()
		first.cfg.SnapshotAfter, first.cfg.Trailing = 20, 5
		first.start()
		awaitMembers(t, []*node{first}, 1)
		for i := range 60 {
			if err := first.Propose(t.Context(), fmt.Appendf(nil, "message %d", i)); err != nil {
				t.Fatal(err)
			}
		}
		if err := first.Compact(); err != nil {
			t.Fatal(err)
		}
		second := s.newNode(first.addr()).start()
		awaitMembers(t, []*node{first, second}, 2)
		if second.restored == 0 {
			t.Error("the joiner was given no snapshot")
		}
		want := propose(t, []*node{first, second}, "late")
		first.stop()
		first.start()
		awaitMembers(t, []*node{first, second}, 2)
		if first.restored == 0 {
			t.Error("the restarted node was given no snapshot")
		}
		if _, got, _ := first.state(); !slices.Equal(got, want) {
			t.Errorf("after the restart %v, before %v", got, want)
		}
	})
}

// TestSyncKnowsOfWhatTheLeaderHasYetToApply has the leader take a snapshot, for which it waits,
// while another node goes on.
func TestSyncKnowsOfWhatTheLeaderHasYetToApply(t *testing.T) {
	simulate(t, func(t *testing.T, s *site) {
		nodes := s.begin(3)
		leaderFirst(t, nodes)
		leader, quick, slow := nodes[0], nodes[1], nodes[2]
		var wg sync.WaitGroup
		defer wg.Wait()
		release := leader.hold("long")
		defer release()
		if err := quick.Propose(t.Context(), []byte("long")); err != nil {
			t.Fatal(err)
		}
		wg.Go(func() { _ = leader.Compact() })
		await(t, "snapshot", func() bool { return leader.Pending() == 1 })

		goOn := slow.hold("late")
		defer goOn()
		wg.Go(func() { _ = quick.Propose(context.Background(), []byte("late")) })
		await(t, "message at one node", func() bool {
			_, messages, _ := quick.state()
			return slices.Contains(messages, "late")
		})
		soon, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
		defer cancel()
		if err := slow.Sync(soon); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a node that lacks what another one has applied is up to date: %v", err)
		}
	})
}

// TestALeaderWhoseDiskHangsIsReplaced stops the disk of the leader, whose process lives.
func TestALeaderWhoseDiskHangsIsReplaced(t *testing.T) {
	simulate(t, func(t *testing.T, s *site) {
		nodes := s.begin(3)
		leaderFirst(t, nodes)
		leader, others := nodes[0], nodes[1:]
		defer leader.hangDisk()()
		propose(t, others, "on")
		awaitMembers(t, others, 2)
	})
}

// TestNobodyVotesForTwo gives a node the address of another voter, while all others are off.
func TestNobodyVotesForTwo(t *testing.T) {
	simulate(t, func(t *testing.T, s *site) {
		nodes := s.begin(3)
		awaitVoters(t, nodes[0], 3, 0)
		var wg sync.WaitGroup
		for _, n := range nodes {
			wg.Go(n.stop)
		}
		wg.Wait()
		n := nodes[0]
		n.cfg.Bind, n.cfg.Advertise = nodes[1].cfg.Bind, nodes[1].cfg.Advertise
		n.start()
		for begin := time.Now(); time.Since(begin) < 10*time.Second; time.Sleep(time.Millisecond) {
			if n.Leads() {
				t.Fatal("one of three voters leads")
			}
		}
	})
}
