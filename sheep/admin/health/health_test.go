package health

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
)

func TestWhatANodeTellsOfTheHealth(t *testing.T) {
	node := sheep.Node{Addr: netip.MustParseAddrPort("10.0.0.1:7000")}
	for _, test := range []struct {
		about string
		node  answer
		word  string
		says  string
	}{
		{"nothing to do", answer{}, "ok", ""},
		{"nothing to recover after a format", answer{recovery: proto.RecoveryState{Active: true}}, "ok", ""},
		{"in recovery", answer{recovery: proto.RecoveryState{Active: true, Finished: 3, Total: 7}}, "recovering", "3 of 7 objects"},
		{"about to be through", answer{recovery: proto.RecoveryState{Active: true, Finished: 7, Total: 7}}, "recovering", "7 of 7 objects"},
		{"objects wait", answer{waiting: report.Waiting{Total: 2, Objects: []report.WaitingObject{{ID: 5, Reason: "a node is absent"}}}}, "degraded", "2 objects up to date"},
		{"objects that nobody knows", answer{waiting: report.Waiting{Total: 1, Objects: []report.WaitingObject{{Reason: "two nodes are absent"}}},
			recovery: proto.RecoveryState{Active: true, Finished: 7, Total: 7}}, "degraded", "two nodes are absent"},
		{"not formatted", answer{err: fmt.Errorf("ask: %w", sheep.ErrWaitForFormat)}, "ok", ""},
		{"no answer", answer{err: sheep.ErrNetwork}, "degraded", "10.0.0.1:7000 does not answer"},
		{"nearly full", answer{space: Space{Size: 100, Used: 90, Free: 10}}, "degraded", "full to 90 %"},
		{"a mark of its disk is passed", answer{full: "near full", space: Space{Size: 100 << 30, Used: 96 << 30, Free: 4 << 30}}, "degraded", "is near full, 4.0 GB are free"},
		{"copies differ", answer{scrub: report.Scrub{Left: []sheep.ObjectID{5}}}, "degraded", "the copies of 1 objects differ"},
		{"some space", answer{space: Space{Size: 100, Used: 89, Free: 11}}, "ok", ""},
	} {
		t.Run(test.about, func(t *testing.T) {
			test.node.node = node
			var r Report
			r.node(test.node)
			word, reasons := r.Level.String(), strings.Join(r.Reasons, "\n")
			if word != test.word || !strings.Contains(reasons, test.says) || (test.says == "") != (reasons == "") {
				t.Errorf("got %q and the reasons %q, want %q and words like %q", word, reasons, test.word, test.says)
			}
		})
	}
}

func TestAllNodesThatLeftSinceTheLastJoinAreNamed(t *testing.T) {
	var nodes []sheep.Node
	for i := range 4 {
		nodes = append(nodes, sheep.Node{Addr: netip.MustParseAddrPort(fmt.Sprintf("10.0.0.%d:7000", i))})
	}
	var epochs []proto.EpochRecord
	for i, members := range []int{2, 3, 4, 3, 4} { // newest first
		epochs = append(epochs, proto.EpochRecord{Epoch: sheep.Epoch(5 - i), Nodes: nodes[:members]})
	}
	var r Report
	r.epochs(epochs)
	if len(r.Reasons) != 2 || !strings.Contains(r.Reasons[0], "10.0.0.2:7000 is gone since epoch 5") || !strings.Contains(r.Reasons[1], "10.0.0.3:7000 is gone since epoch 4") {
		t.Errorf("got %q", r.Reasons)
	}
}

func TestANodeWithANewStoreIsNotGone(t *testing.T) {
	addr := netip.MustParseAddrPort("10.0.0.1:7000")
	var r Report
	r.epochs([]proto.EpochRecord{{Epoch: 2, Nodes: []sheep.Node{{Addr: addr, Store: 2}}}, {Epoch: 1, Nodes: []sheep.Node{{Addr: addr, Store: 1}}}})
	if len(r.Reasons) != 1 || !strings.HasPrefix(r.Reasons[0], "the former store of node 10.0.0.1:7000 is gone") {
		t.Errorf("got %q", r.Reasons)
	}
}
