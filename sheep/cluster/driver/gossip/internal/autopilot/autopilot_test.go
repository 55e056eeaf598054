package autopilot

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
)

// servers makes a configuration of words like "a", which votes, and "b-", which
// does not.
func servers(words string) []raft.Server {
	var all []raft.Server
	for w := range strings.FieldsSeq(words) {
		id, follows := strings.CutSuffix(w, "-")
		s := raft.Server{ID: raft.ServerID(id)}
		if follows {
			s.Suffrage = raft.Nonvoter
		}
		all = append(all, s)
	}
	return all
}

func membersOf(words string) []cluster.Process {
	var all []cluster.Process
	for i, id := range strings.Fields(words) {
		all = append(all, cluster.Process{Incarnation: sheep.Incarnation(i + 1), NodeID: id, Joined: uint64(i + 1)})
	}
	return all
}

func TestAutopilot(t *testing.T) {
	tests := []struct {
		name             string
		servers, members string
		absent           time.Duration // of voters that are no members
		joining          string
		want             string
	}{
		{"one is enough", "a", "a", 0, "", ""},
		{"two are no better than one", "a b-", "a b", 0, "", ""},
		{"three vote", "a b- c-", "a b c", 0, "", "promote b"},
		{"a step that was taken is followed by the next", "a b c-", "a b c", 0, "", "promote c"},
		{"four have three voters", "a b c d-", "a b c d", 0, "", ""},
		{"five vote", "a b c d- e-", "a b c d e", 0, "", "promote d"},
		{"the sixth follows", "a b c d e f-", "a b c d e f", 0, "", ""},
		{"the first that joined vote first", "a c- b-", "a b c", 0, "", "promote b"},
		{"who is about to join is let be", "a b-", "a", 0, "b", ""},
		{"a follower that left goes", "a b-", "a", 0, "", "remove b"},
		{"an absent voter makes room for a follower", "a b c d-", "a c d", 0, "", "remove b"},
		{"an absent voter that is about to join again is let be", "a b c d-", "a c d", 0, "b", ""},
		{"its successor votes then", "a c d-", "a c d", 0, "", "promote d"},
		{"without a follower it stays", "a b c", "a c", time.Second, "", ""},
		{"but not for ever", "a b c", "a c", time.Hour, "", "remove b"},
		{"the voters that are left become odd", "a c", "a c", 0, "", "demote c"},
		{"nothing is asked of a minority", "a b c d-", "a d", time.Hour, "", ""},
		{"the leader does not depose itself", "b a", "b a", 0, "", "demote b"},
		{"a leader that has left stays until another leads", "a b c d-", "b c d", time.Hour, "", ""},
		{"too many voters", "a b c d e f", "a b c d e f", 0, "", "demote f"},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			a := Pilot{
				Servers: servers(test.servers), Members: membersOf(test.members), Self: "a",
				Absent: map[string]time.Duration{}, Joining: map[string]bool{}, Timeout: time.Minute,
			}
			for _, s := range a.Servers {
				if !a.IsMember(s.ID) {
					a.Absent[string(s.ID)] = test.absent
				}
			}
			for id := range strings.FieldsSeq(test.joining) {
				a.Joining[id] = true
			}
			step, ok := a.Next()
			got := strings.TrimSpace(fmt.Sprint(step.Op, " ", step.ID))
			if got != test.want || ok != (test.want != "") {
				t.Errorf("got %q (%t), want %q", got, ok, test.want)
			}
		})
	}
}

// TestAutopilotSpreadsTheVoters names each node after its zone. The leader is a1.
func TestAutopilotSpreadsTheVoters(t *testing.T) {
	for _, test := range []struct{ name, servers, silent, want string }{
		{"the zone with the fewest votes gets the next", "a1 a2- b1- c1-", "", "promote b1"},
		{"a vote moves to a new zone", "a1 a2 a3 b1 b2 c1-", "", "promote c1"},
		{"the crowded zone then loses one", "a1 a2 a3 b1 b2 c1", "", "demote a3"},
		{"an even spread stays", "a1 a2 a3- b1 b2 c1 c2-", "", ""},
		{"no vote moves while a voter may be dead", "a1 a2 a3 b1 b2 c1-", "b2", ""},
		{"no vote moves to a node that may be dead", "a1 a2 a3 b1 b2 c1-", "c1", ""},
		{"three voters survive a zone where five would not", "a1 a2 a3 b1 c1", "", "demote a3"},
		{"and they stay three", "a1 a2- a3- b1 c1", "", ""},
		{"the living keep their majority", "a1 a2 a3 b1 c1", "a2 b1", "demote a2"},
		{"two zones have five voters", "a1 a2 b1 a3- a4-", "", "promote a3"},
		{"the leader keeps its vote", "a2 a1 b1 c1", "", "demote a2"},
	} {
		t.Run(test.name, func(t *testing.T) {
			a := Pilot{
				Servers: servers(test.servers), Members: membersOf(strings.ReplaceAll(test.servers, "-", "")), Self: "a1",
				Zones: map[string]sheep.ZoneID{}, Silent: map[string]time.Duration{},
			}
			for _, m := range a.Members {
				a.Zones[m.NodeID] = sheep.ZoneID(m.NodeID[0])
			}
			for id := range strings.FieldsSeq(test.silent) {
				a.Silent[id] = time.Second
			}
			if step, _ := a.Next(); strings.TrimSpace(fmt.Sprint(step.Op, " ", step.ID)) != test.want {
				t.Errorf("got %v, want %q", step, test.want)
			}
		})
	}
}

// TestAutopilotCountsOnTheLiving has a voter leave while another one may be dead.
func TestAutopilotCountsOnTheLiving(t *testing.T) {
	a := Pilot{
		Servers: servers("a b c d-"), Members: membersOf("a b d"), Self: "a",
		Absent: map[string]time.Duration{"c": time.Second}, Silent: map[string]time.Duration{"b": 2 * time.Second},
		Recent: 3 * time.Second, Timeout: time.Minute,
	}
	if step, ok := a.Next(); ok {
		t.Errorf("%s %s, though b has not been heard of since c left", step.Op, step.ID)
	}
	a.Silent["b"] = time.Second / 2
	if step, ok := a.Next(); step.Op != "remove" || step.ID != "c" {
		t.Errorf("with two living voters: %v (%t), want the removal of c", step, ok)
	}
}

// TestAutopilotPromotesTheLiving has a node join after another one that does not vote has died.
func TestAutopilotPromotesTheLiving(t *testing.T) {
	a := Pilot{
		Servers: servers("a b- c-"), Members: membersOf("a b c"), Self: "a",
		Silent: map[string]time.Duration{"b": 4 * time.Second}, Recent: 3 * time.Second, Timeout: time.Minute,
	}
	if step, ok := a.Next(); ok {
		t.Errorf("%s %s, though b has not been heard of: a and b would need its vote", step.Op, step.ID)
	}
	a.Silent["b"] = time.Second
	if step, ok := a.Next(); step.Op != "promote" || step.ID != "b" {
		t.Errorf("with three living members: %v (%t), want the promotion of b", step, ok)
	}
}
