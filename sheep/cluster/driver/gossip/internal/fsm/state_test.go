package fsm

import (
	"bytes"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"testing"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
)

func TestFSMState(t *testing.T) {
	s := State{}
	var raftIndex uint64
	apply := func(c Command) ([]cluster.Entry, error) {
		raftIndex++
		return s.Apply(raftIndex, c)
	}
	must := func(c Command, want ...string) {
		t.Helper()
		entries, err := apply(c)
		var got []string
		for _, e := range entries {
			got = append(got, fmt.Sprintf("%d %d %d %t", e.Index, e.Kind, e.Member, e.More))
		}
		if err != nil || !slices.Equal(got, want) {
			t.Fatalf("%+v: got %q (%v), want %q", c, got, err, want)
		}
	}
	first, second := ClusterID{UUID: [16]byte{1}}, ClusterID{UUID: [16]byte{1}, Forced: 1}
	must(Command{Kind: KindLeadership, Leadership: 7, Time: 1000, Data: first.Append(nil)})
	must(Command{Kind: KindJoin, Member: 1, ID: "a"}, "1001 1 1 false")
	must(Command{Kind: KindJoin, Member: 1, ID: "a"})
	must(Command{Kind: KindMessage, Member: 1, Data: []byte("x")}, "1002 3 1 false")
	must(Command{Kind: KindJoin, Member: 2, ID: "b"}, "1003 1 2 false")
	must(Command{Kind: KindJoin, Member: 3, ID: "a"}, "1004 2 1 true", "1005 1 3 false")
	if _, err := apply(Command{Kind: KindMessage, Member: 1}); !errors.Is(err, cluster.ErrDeparted) {
		t.Errorf("a message of a departed member: %v", err)
	}
	if _, err := apply(Command{Kind: KindJoin, Member: 1, ID: "a"}); !errors.Is(err, cluster.ErrDeparted) {
		t.Errorf("a second join of a departed member: %v", err)
	}
	must(Command{Kind: KindExpel, Leadership: 6, Data: Expulsion{Members: []sheep.Incarnation{2}}.Append(nil)}) // its author leads no more
	must(Command{Kind: KindExpel, Leadership: 7, Data: Expulsion{Members: []sheep.Incarnation{2, 99}}.Append(nil)}, "1006 2 2 false")
	must(Command{Kind: KindLeadership, Leadership: 8, Time: 9000, Data: first.Append(nil)})
	must(Command{Kind: KindLeadership, Leadership: 9, Time: 9000, Data: ClusterID{UUID: [16]byte{2}}.Append(nil)})
	must(Command{Kind: KindExpel, Leadership: 8, Data: Expulsion{Members: []sheep.Incarnation{3}}.Append(nil)})
	must(Command{Kind: KindJoin, Member: 4, ID: "d"}, "1007 1 4 false")
	must(Command{Kind: KindJoin, Member: 5, ID: "e"}, "1008 1 5 false")
	must(Command{Kind: KindJoin, Member: 6, ID: "f"}, "1009 1 6 false")
	must(Command{Kind: KindExpel, Leadership: 9, Data: Expulsion{Members: []sheep.Incarnation{5, 6}}.Append(nil)}, "1010 2 5 true", "1011 2 6 false")
	must(Command{Kind: KindLeadership, Leadership: 10, Time: 9000, Data: second.Append(nil)}, "9001 2 3 false", "9002 2 4 false")
	must(Command{Kind: KindLeadership, Leadership: 11, Time: 9900, Data: first.Append(nil)})
	if s.Cluster != second {
		t.Errorf("cluster %v", s.Cluster)
	}

	both := JoinAll([]Command{{Kind: KindJoin, Member: 7, ID: "g"}, {Kind: KindJoin, Member: 8, ID: "h"}})
	must(both, "9003 1 7 true", "9004 1 8 false")
	again := JoinAll([]Command{{Kind: KindJoin, Member: 17, ID: "g"}, {Kind: KindJoin, Member: 8, ID: "h"}, {Kind: KindJoin, Member: 7, ID: "g"}})
	must(again, "9005 2 7 true", "9006 1 17 false")
	late := JoinAll([]Command{{Kind: KindJoin, Member: 7, ID: "g"}, {Kind: KindJoin, Member: 18, ID: "h"}})
	if entries, err := apply(late); len(entries) != 2 || !errors.Is(err, cluster.ErrDeparted) {
		t.Errorf("a departed member that joins with others: %+v (%v)", entries, err)
	}
	must(Command{Kind: KindJoin, Member: 9, ID: "node"}, "9009 1 9 false")
	b := s.Append(nil)
	got, state, err := DecodeState(append(b, "state"...))
	if err != nil || !reflect.DeepEqual(got, s) || string(state) != "state" {
		t.Errorf("decoded %+v %q (%v), want %+v", got, state, err, s)
	}
	for n := range b {
		if _, _, err := DecodeState(b[:n]); err == nil {
			t.Errorf("%d of %d bytes are a state", n, len(b))
		}
	}
}

func FuzzDecodeCommand(f *testing.F) {
	f.Add(Command{Kind: KindJoin, Member: 1, Time: 2, ID: "abc", Data: []byte("hello")}.Append(nil))
	f.Add(Command{Kind: KindLeadership, Leadership: 5}.Append(nil))
	f.Add(JoinAll([]Command{{Kind: KindJoin, Member: 1, ID: "a"}}).Append(nil))
	f.Add(Command{Kind: KindExpel, Data: Expulsion{true, []sheep.Incarnation{1}, "gone"}.Append(nil)}.Append(nil))
	f.Fuzz(func(t *testing.T, b []byte) {
		c, err := DecodeCommand(b)
		if err == nil && !bytes.Equal(c.Append(nil), b) {
			t.Errorf("%x decodes to %+v, which is %x", b, c, c.Append(nil))
		}
	})
}

func FuzzDecodeFSMState(f *testing.F) {
	l := State{RaftIndex: 1, Cluster: ClusterID{[16]byte{3}, 4, 5}, Sequencer: cluster.Sequencer{
		Index: 2, Members: []cluster.Process{{Incarnation: 1, NodeID: "a", Joined: 1}}, Departed: []sheep.Incarnation{7},
	}}
	f.Add(append(l.Append(nil), "state"...))
	f.Fuzz(func(t *testing.T, b []byte) {
		l, state, err := DecodeState(b)
		if err == nil && !bytes.Equal(append(l.Append(nil), state...), b) {
			t.Errorf("%x decodes to another state", b)
		}
	})
}
