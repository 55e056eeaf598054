package gossip_test

import (
	"errors"
	"io"
	"slices"
	"sync"
	"testing"
	"time"

	"sheepdog/sheep/cluster"
)

// awaitRejoin waits until a node wants another incarnation, and starts it.
func (n *node) awaitRejoin() {
	n.t.Helper()
	select {
	case err := <-n.done:
		if !errors.Is(err, cluster.ErrRejoin) {
			n.t.Fatalf("Run returned %v, want %v", err, cluster.ErrRejoin)
		}
	case <-time.After(timeout):
		n.t.Fatalf("%s goes on after %v", n.addr(), timeout)
	}
	n.start()
}

// beginAllAnew does so for nodes that wait for each other.
func beginAllAnew(nodes []*node) {
	var wg sync.WaitGroup
	for _, n := range nodes {
		wg.Go(n.awaitRejoin)
	}
	wg.Wait()
}

// force recovers without a majority at node n.
func (n *node) force() {
	n.t.Helper()
	var restart func()
	var err error
	await(n.t, "recovery", func() bool {
		restart, err = n.RecoverQuorum(n.t.Context())
		if errors.Is(err, io.ErrUnexpectedEOF) {
			n.t.Errorf("a node has restarted before the end of its answer: %v", err)
		}
		return err == nil
	})
	restart()
}

func TestRecoveryWithoutAMajority(t *testing.T) {
	simulate(t, func(t *testing.T, s *site) {
		nodes := s.begin(5)
		awaitVoters(t, nodes[0], 5, 0)
		want := propose(t, nodes, "begin")
		if _, err := nodes[3].RecoverQuorum(t.Context()); !errors.Is(err, cluster.ErrQuorum) {
			t.Errorf("with a majority: %v, want %v", err, cluster.ErrQuorum)
		}
		_, _, before := nodes[0].state()
		var wg sync.WaitGroup
		for _, n := range nodes {
			wg.Go(n.stop)
		}
		wg.Wait()

		lost, kept := nodes[:3], nodes[3:]
		for _, n := range kept {
			n.start()
		}
		kept[0].force()
		beginAllAnew(kept)
		awaitMembers(t, kept, 2)
		got := propose(t, kept, "alone")
		if !slices.Equal(got[:len(want)], want) {
			t.Fatalf("the log begins with %v, it was %v", got, want)
		}
		if _, _, after := kept[0].state(); after <= before {
			t.Errorf("index %d after %d", after, before)
		}
		want = got

		for _, n := range lost { // a majority, if they were asked
			n.start()
		}
		beginAllAnew(lost)
		awaitMembers(t, nodes, 5)
		if got := propose(t, nodes, "whole"); !slices.Equal(got[:len(want)], want) {
			t.Fatalf("the log begins with %v, it was %v", got, want)
		}
	})
}

// TestAMajorityThatIsBackOutlivesAForcedRecovery has the node end that is to begin a
// timeline, before it does, and start when the lost majority has gone on.
func TestAMajorityThatIsBackOutlivesAForcedRecovery(t *testing.T) {
	simulate(t, func(t *testing.T, s *site) {
		nodes := s.begin(3)
		awaitVoters(t, nodes[0], 3, 0)
		propose(t, nodes, "begin")
		lost, left := nodes[:2], nodes[2]
		for _, n := range lost {
			n.stop()
		}
		await(t, "recovery", func() bool {
			_, err := left.RecoverQuorum(t.Context())
			return err == nil
		})
		left.stop()

		for _, n := range lost {
			n.start()
		}
		awaitMembers(t, lost, 2)
		want := propose(t, lost, "back")
		left.start()
		awaitMembers(t, nodes, 3)
		if got := propose(t, nodes, "whole"); !slices.Equal(got[:len(want)], want) {
			t.Errorf("the log begins with %v, it was %v", got, want)
		}
	})
}
