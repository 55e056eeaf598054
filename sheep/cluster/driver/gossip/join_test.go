package gossip_test

import (
	"fmt"
	"testing"
	"time"
)

// behind starts a second node whose machine stops at an old message, until release is called.
func behind(t *testing.T, s *site) (first, second *node, release func()) {
	first = s.newNode()
	first.cfg.SnapshotAfter, first.cfg.Trailing = 20, 5
	first.start()
	awaitMembers(t, []*node{first}, 1)
	propose(t, []*node{first}, "old")
	second = s.newNode(first.addr()).start()
	release = second.hold("old-0")
	t.Cleanup(release)
	time.Sleep(2 * time.Second)
	return first, second, release
}

// Every write would wait for a member that cannot serve yet.
func TestANodeJoinsOnlyWhenItHasTheLog(t *testing.T) {
	simulate(t, func(t *testing.T, s *site) {
		first, second, release := behind(t, s)
		if members, _, _ := first.state(); members != 1 {
			t.Errorf("%d members while the second node lacks the log", members)
		}
		release()
		awaitMembers(t, []*node{first, second}, 2)
	})
}

func TestANodeWhoseJoinEndsUpInASnapshotRejoins(t *testing.T) {
	simulate(t, func(t *testing.T, s *site) {
		first, second, release := behind(t, s)
		heal := second.hangDisk()
		for i := range 100 { // more than Raft sends at once, so no batch has the join
			propose(t, []*node{first}, fmt.Sprint("stuck", i))
		}
		release()
		for _, want := range []int{2, 1} {
			await(t, fmt.Sprint(want, " members"), func() bool { members, _, _ := first.state(); return members == want })
		}
		for i := range 30 {
			propose(t, []*node{first}, fmt.Sprint("later", i))
		}
		if err := first.Compact(); err != nil {
			t.Error(err)
		}
		heal()
		second.awaitRejoin()
		awaitMembers(t, []*node{first, second}, 2)
	})
}

// The others would wait for a member that has ended, and take its end for a crash.
func TestANodeThatStopsDuringItsJoinLeavesNoMemberBehind(t *testing.T) {
	simulate(t, func(t *testing.T, s *site) {
		first, second, release := behind(t, s)
		second.cancel()
		release()
		second.stop()
		time.Sleep(time.Second)
		if members, _, _ := first.state(); members != 1 {
			t.Errorf("%d members after the second node has stopped", members)
		}
	})
}
