package health

import (
	"testing"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
)

func TestUsableSpaceIsWhatFitsWithAllItsCopies(t *testing.T) {
	two, three, coded := sheep.Replicated(2), sheep.Replicated(3), sheep.Policy{Data: 2, Parity: 1}
	for _, test := range []struct {
		name   string
		free   []uint64
		policy sheep.Policy
		flags  proto.ClusterFlags
		want   uint64
	}{
		{"equal zones", []uint64{100, 100, 100}, two, 0, 150},
		{"a full zone without a spare one", []uint64{100, 0, 100}, three, 0, 0},
		{"a full zone with a spare one", []uint64{100, 0, 100}, two, 0, 100},
		{"a large zone holds one copy", []uint64{1000, 10, 20}, two, 0, 30},
		{"one copy", []uint64{1000, 0, 20}, sheep.Replicated(1), 0, 1020},
		{"a code", []uint64{100, 50, 100}, coded, 0, 100},
		{"too few zones for all copies", []uint64{100, 70}, three, 0, 70},
		{"the same in a strict cluster", []uint64{100, 70}, three, proto.ClusterStrict, 0},
		{"too few zones for a code", []uint64{100, 100}, coded, 0, 0},
		{"no zone", nil, two, 0, 0},
	} {
		free := make(map[sheep.ZoneID]uint64)
		for i, n := range test.free {
			free[sheep.ZoneID(i)] = n
		}
		if got := RoomFor(test.policy, test.flags, free).Bytes; got != test.want {
			t.Errorf("%s: got %d, want %d", test.name, got, test.want)
		}
	}
}
