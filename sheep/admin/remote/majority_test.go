package remote

import (
	"errors"
	"net/netip"
	"testing"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/report"
)

func TestMajority(t *testing.T) {
	const leader, voter, silent = 1, 2, 4
	for _, test := range []struct {
		name  string
		peers []uint8
		want  string // why there is none
		kept  int
	}{
		{"there is a leader", []uint8{leader, voter | silent, voter | silent}, "", 0},
		{"two of three voters answer", []uint8{voter, voter, voter | silent}, "", 0},
		{"one of three voters answers", []uint8{voter, voter | silent, voter | silent}, "no majority: 1 of 3 members, needs 2", 1},
		{"half is no majority", []uint8{voter, voter, voter | silent, voter | silent}, "no majority: 2 of 4 members, needs 3", 2},
		{"followers do not count", []uint8{0, 0, voter, voter | silent, voter | silent}, "no majority: 1 of 3 voters, needs 2", 3},
		{"the only voter is lost", []uint8{0, voter | silent}, "no majority: 0 of 1 voters, needs 1", 1},
		{"nobody votes", []uint8{0}, "this node has not found its cluster yet: its log says which machines it asks", 1},
		{"the driver has no voters", nil, "", 0},
	} {
		t.Run(test.name, func(t *testing.T) {
			var peers []report.Peer
			for i, bits := range test.peers {
				addr := netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 0, byte(i)}), 7000)
				peers = append(peers, report.Peer{Node: sheep.Node{Addr: addr}, Leader: bits&leader != 0, Voter: bits&(leader|voter) != 0, Suspect: bits&silent != 0})
			}
			err := majority(peers)
			if err == nil || test.want == "" {
				if err != nil || test.want != "" {
					t.Errorf("got %v, want %q", err, test.want)
				}
				return
			}
			lost, _ := errors.AsType[*LostMajority](err)
			if err.Error() != test.want || len(lost.Kept) != test.kept || len(lost.Kept)+len(lost.Gone) != len(peers) {
				t.Errorf("%v: kept %v, gone %v; want %q, %d kept", err, lost.Kept, lost.Gone, test.want, test.kept)
			}
		})
	}
}
