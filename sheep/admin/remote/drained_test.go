package remote_test

import (
	"net/netip"
	"testing"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/proto"
)

func TestOnlyANodeThatGaveItsDataAwayHasLeftDrained(t *testing.T) {
	n := sheep.Node{Addr: netip.MustParseAddrPort("10.0.0.1:7000")}
	for name, test := range map[string]struct {
		vnodes []uint16 // newest first
		want   bool
	}{
		"drained":          {[]uint16{0, 0, 128}, true},
		"a gateway":        {[]uint16{0, 0}, false},
		"a storage node":   {[]uint16{128}, false},
		"its drain undone": {[]uint16{128, 0, 128}, false},
	} {
		epochs := []proto.EpochRecord{{}}
		for _, n.VNodes = range test.vnodes {
			epochs = append(epochs, proto.EpochRecord{Nodes: []sheep.Node{n}})
		}
		if got := remote.LeftDrained(epochs, n); got != test.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}
