package health

import (
	"slices"
	"testing"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
)

// A host is a node for a forecast. Without a size it is a gateway.
type host struct {
	zone       sheep.ZoneID
	used, size uint64
	voter      bool
}

func layoutOf(hosts []host, flags proto.ClusterFlags, policy sheep.Policy) layout {
	l := layout{flags: flags, policies: []sheep.Policy{policy}}
	for _, h := range hosts {
		n := sheep.Node{Zone: h.zone}
		if h.size > 0 {
			n.VNodes = 1
		}
		l.nodes = append(l.nodes, answer{node: n, space: Space{Size: h.size, Used: h.used, Free: h.size - h.used}, nearFull: h.size / 20})
		l.peers = append(l.peers, report.Peer{Node: n, Member: true, Voter: h.voter})
	}
	return l
}

func TestWhatTheLossOfAZoneWouldDo(t *testing.T) {
	three := []host{{1, 10, 100, true}, {2, 10, 100, true}, {3, 10, 100, true}}
	four := append(slices.Clone(three), host{4, 10, 100, false})
	two, coded := sheep.Replicated(2), sheep.Policy{Data: 2, Parity: 1}
	const stop = "the loss of a zone would stop "
	for _, test := range []struct {
		name   string
		hosts  []host
		flags  proto.ClusterFlags
		policy sheep.Policy
		risk   string
	}{
		{"three zones, three copies", three, 0, sheep.Replicated(3), ""},
		{"a gateway is the third vote", []host{{1, 80, 100, true}, {2, 80, 100, true}, {3, 0, 0, true}}, 0, two, ""},
		{"a zone has most votes", append(slices.Clone(three), host{1, 0, 0, true}, host{1, 0, 0, true}), 0, two,
			"the loss of zone 1 would stop the cluster: the other zones have no majority of the votes"},
		{"one copy", three, 0, sheep.Replicated(1), stop + "the volumes that have one copy"},
		{"one zone stores", []host{{1, 1, 100, true}, {2, 0, 0, true}, {3, 0, 0, true}}, 0, two, stop + "the volumes that have one copy"},
		{"a strict cluster without a spare zone", three, proto.ClusterStrict, sheep.Replicated(3), stop + "writes to the volumes with 3 copies"},
		{"a strict cluster with one", three, proto.ClusterStrict, two, ""},
		{"a code loses its last parity", three, 0, coded, stop + "writes to the volumes with the code 2:1"},
		{"that is allowed", three, proto.ClusterNoParity, coded, ""},
		{"a code has a spare zone", four, 0, coded, ""},
		{"a code has no parity now", three, 0, sheep.Policy{Data: 3, Parity: 1}, stop + "the volumes with the code 3:1"},
		{"just enough space", []host{{1, 63, 100, true}, {2, 63, 100, true}, {3, 63, 100, true}}, 0, two, ""},
		{"too little space", []host{{1, 64, 100, true}, {2, 64, 100, true}, {3, 64, 100, true}}, 0, two,
			"after the loss of zone 1 or 2 or 3 the other zones may lack the space to recover"},
		{"a large zone cannot hold both copies", []host{{1, 90, 1000, true}, {2, 90, 1000, true}, {3, 20, 50, true}}, 0, two,
			"after the loss of zone 1 or 2 the other zones may lack the space to recover"},
	} {
		t.Run(test.name, func(t *testing.T) {
			var r Report
			r.forecast(layoutOf(test.hosts, test.flags, test.policy))
			want := slices.DeleteFunc([]string{test.risk}, func(s string) bool { return s == "" })
			if r.Level != OK || !slices.Equal(r.Reasons, want) || r.ZoneLoss.Survives != (test.risk == "") {
				t.Errorf("got %v, %q, survives %t; want ok and %q", r.Level, r.Reasons, r.ZoneLoss.Survives, want)
			}
		})
	}
}

func TestNoSurvivalIsPromisedWithoutGrounds(t *testing.T) {
	var single Report
	single.forecast(layoutOf([]host{{1, 1, 100, true}, {1, 1, 100, false}}, 0, sheep.Replicated(1)))
	degraded := Report{Level: Degraded}
	degraded.forecast(layoutOf([]host{{1, 1, 100, true}, {2, 1, 100, true}, {3, 1, 100, true}}, 0, sheep.Replicated(2)))
	for _, r := range []Report{single, degraded} {
		if r.ZoneLoss.Survives || len(r.Reasons) > 0 {
			t.Errorf("got %+v", r)
		}
	}
}
