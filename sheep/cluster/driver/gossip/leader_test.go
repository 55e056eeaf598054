package gossip

import (
	"slices"
	"strings"
	"testing"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/cluster/driver/gossip/internal/fsm"
)

func TestQuorum(t *testing.T) {
	first, second := fsm.ClusterID{UUID: [16]byte{1}}, fsm.ClusterID{UUID: [16]byte{1}, Forced: 1}
	node := func(id string, cluster fsm.ClusterID, term, index uint64, voters string) nodeStatus {
		return nodeStatus{ID: id, cluster: cluster, Term: term, Index: index, Voters: strings.Fields(voters)}
	}
	tests := []struct {
		name    string
		all     []nodeStatus
		newest  string
		reached bool
	}{
		{"one of one", []nodeStatus{node("a", first, 1, 1, "a")}, "a", true},
		{"one of three", []nodeStatus{node("a", first, 1, 1, "a b c")}, "a", false},
		{"two of three", []nodeStatus{node("a", first, 1, 2, "a b c"), node("c", first, 1, 1, "a b c")}, "a", true},
		{"followers do not count", []nodeStatus{node("a", first, 1, 1, "a b c"), node("d", first, 1, 9, "a b c"), node("e", first, 1, 1, "a b c")}, "d", false},
		{"half is no majority", []nodeStatus{node("a", first, 1, 2, "a b c d"), node("b", first, 1, 1, "a b c d")}, "a", false},
		{"the later term counts more than the longer log", []nodeStatus{node("a", first, 1, 9, "a b c"), node("d", first, 2, 3, "a b c")}, "d", false},
		{"the newest log knows the voters", []nodeStatus{node("a", first, 1, 9, "a"), node("b", first, 2, 10, "b c d")}, "b", false},
		{"a newer timeline counts more than any log", []nodeStatus{node("a", first, 5, 99, "a"), node("b", second, 2, 3, "c")}, "b", false},
		{"nobody has a log", []nodeStatus{node("a", second, 0, 0, "")}, "a", false},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			for _, all := range [][]nodeStatus{tt.all, reversed(tt.all)} {
				q := quorumOf(all)
				if q.newest.ID != tt.newest || q.reached != tt.reached {
					t.Errorf("newest is %s, reached %t; want %s, %t", q.newest.ID, q.reached, tt.newest, tt.reached)
				}
			}
		})
	}
}

func reversed(all []nodeStatus) []nodeStatus {
	all = slices.Clone(all)
	slices.Reverse(all)
	return all
}

func TestNodesJoinTogetherAfterAllHaveDied(t *testing.T) {
	l := &leadership{
		lastContact: map[sheep.Incarnation]int64{}, heard: map[sheep.Incarnation]bool{}, hosts: map[string]string{},
		expelling: map[sheep.Incarnation]bool{}, restarting: map[string]restart{},
	}
	members := processes("a b c")
	join := func(id string, inc sheep.Incarnation) fsm.Command {
		return fsm.Command{Kind: fsm.KindJoin, ID: id, Member: inc}
	}
	now := int64(time.Hour)
	if _, ok := l.mayJoin(join("a", 11), members, now); ok {
		t.Error("a node joins before the others have been heard of")
	}
	if _, ok := l.mayJoin(join("b", 12), members, now+1); ok {
		t.Error("two nodes join before the third one has been heard of")
	}
	c, ok := l.mayJoin(join("b", 12), processes("a b"), now+2) // the third one was expelled
	if !ok || c.Kind != fsm.KindJoinAll {
		t.Fatalf("after the expulsion: %+v, %t", c, ok)
	}
	joins, err := fsm.DecodeJoinAll(c.Data)
	if err != nil || len(joins) != 2 || joins[0].Member != 12 || joins[1].Member != 11 {
		t.Errorf("%+v join (%v)", joins, err)
	}
	if _, ok := l.mayJoin(join("b", 12), members[:2], now+int64(time.Minute)); ok {
		t.Error("a node that has not asked for long is taken along")
	}
	l.contact(1, "a", "10.0.0.1:1", now)
	if c, ok := l.mayJoin(join("b", 12), members[:2], now+int64(time.Minute)); !ok || c.Kind != fsm.KindJoin {
		t.Errorf("with all heard of: %+v, %t", c, ok)
	}
}

func TestSeedsOfDifferentClustersAreNoAnswer(t *testing.T) {
	first, second := fsm.ClusterID{UUID: [16]byte{1}}, fsm.ClusterID{UUID: [16]byte{2}}
	tests := []struct {
		name   string
		seeds  []fsm.ClusterID // zero if the seed knows of none
		want   fsm.ClusterID
		refuse bool
	}{
		{"nobody knows", []fsm.ClusterID{{}, {}}, fsm.ClusterID{}, false},
		{"one knows", []fsm.ClusterID{{}, first}, first, false},
		{"all agree", []fsm.ClusterID{first, first}, first, false},
		{"one was forced to recover", []fsm.ClusterID{first, {UUID: first.UUID, Forced: 1}}, first, false},
		{"they differ", []fsm.ClusterID{first, {}, second}, fsm.ClusterID{}, true},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			var seeds []seed
			for _, id := range tt.seeds {
				seeds = append(seeds, seed{status: nodeStatus{cluster: id}})
			}
			got, err := clusterOf(append(seeds, seed{status: nodeStatus{cluster: second}, err: errNotLeader}))
			if got.status.cluster != tt.want || (err != nil) != tt.refuse {
				t.Errorf("got %v (%v), want %v", got.status.cluster, err, tt.want)
			}
		})
	}
}

func TestLeaderCountsFromWhatItHeard(t *testing.T) {
	const second = int64(time.Second)
	cfg := Config{Heartbeat: time.Second / 2, Lease: 4 * time.Second, ExpelAfter: 6 * time.Second, LeaderLease: time.Second / 2}
	l := &leadership{lastContact: map[sheep.Incarnation]int64{}, expelling: map[sheep.Incarnation]bool{}}
	members := processes("a b")
	gone := func(now int64) []sheep.Incarnation {
		var all []sheep.Incarnation
		for inc := range l.overdue(members, cfg, now) {
			all = append(all, inc)
		}
		return all
	}
	l.awake = 100 * second
	for now := 100 * second; now < 100*second+6*second+second/2; now += second / 2 {
		if g := gone(now); len(g) != 0 {
			t.Fatalf("%v are gone %v after the election", g, time.Duration(now-100*second))
		}
		l.lastContact[1] = now
	}
	now := 106*second + second/2
	if g := gone(now); len(g) != 1 || g[0] != 2 {
		t.Errorf("%v are gone, want the one that was never heard of", g)
	}
	l.hosts, l.heard = map[string]string{}, map[sheep.Incarnation]bool{}
	if l.contact(2, "b", "10.0.0.2:1", now) {
		t.Error("a expelling member is heard")
	}
	if !l.contact(1, "a", "10.0.0.1:1", now) || l.hosts["a"] != "10.0.0.1" {
		t.Error("a living member is not heard")
	}
	l.expelling, l.lastContact = map[sheep.Incarnation]bool{}, map[sheep.Incarnation]int64{1: now, 2: now}
	if g := gone(now + 3600*second); len(g) != 0 {
		t.Errorf("%v are gone because the leader slept", g)
	}
}

func processes(nodes string) (all []cluster.Process) {
	for i, id := range strings.Fields(nodes) {
		all = append(all, cluster.Process{Incarnation: sheep.Incarnation(i + 1), NodeID: id})
	}
	return all
}
