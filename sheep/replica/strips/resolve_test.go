package strips

import (
	"slices"
	"testing"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
)

func TestResolve(t *testing.T) {
	const all, enough, few = 0b111, 0b011, 0b100 // of the strips of 2:1
	write := func(seq, off, end, strips uint32) patch { return patch{off, end, sheep.Term{}.At(seq), strips} }
	for _, tt := range []struct {
		name         string
		writes, want []patch
	}{
		{"a write at all strips needs nothing", []patch{write(1, 0, 8, all)}, nil},
		{"a write at enough strips rolls forward", []patch{write(1, 0, 8, enough)}, []patch{write(1, 0, 8, enough)}},
		{"a write at too few rolls back", []patch{write(1, 0, 8, few)}, []patch{write(0, 0, 8, all)}},
		{"a roll-back keeps the write beneath", []patch{write(1, 0, 4, all), write(2, 2, 8, few)}, []patch{write(1, 2, 4, all), write(0, 4, 8, all)}},
		{"a later write covers a torn one", []patch{write(1, 0, 8, few), write(2, 2, 8, all)}, []patch{write(0, 0, 2, all)}},
		{"neighbours merge", []patch{write(1, 0, 4, few), write(2, 4, 8, few)}, []patch{write(0, 0, 8, all)}},
		{"an empty write covers nothing", []patch{write(1, 0, 0, few)}, nil},
	} {
		if got := resolve(patch{strips: all}, tt.writes, 2); !slices.Equal(got, tt.want) {
			t.Errorf("%s: got %v, want %v", tt.name, got, tt.want)
		}
	}
}

func TestAssign(t *testing.T) {
	const none = proto.NoNode
	for _, tt := range []struct {
		name                 string
		nodes, holders, want []int
	}{
		{"a new object follows the ring", []int{none, none, none}, []int{7, 5, 6}, []int{7, 5, 6}},
		{"too few zones get the data strips", []int{none, none, none}, []int{7, 5}, []int{7, 5, none}},
		{"a new holder takes the lost strip", []int{none, 5, 6}, []int{5, 6, 8}, []int{8, 5, 6}},
		{"a new holder takes the strip of a former one", []int{7, 5, 6}, []int{8, 7, 5}, []int{7, 5, 8}},
	} {
		if got := assign(tt.nodes, tt.holders); !slices.Equal(got, tt.want) {
			t.Errorf("%s: got %v, want %v", tt.name, got, tt.want)
		}
	}
}

func TestASpareStripDoesNotOutliveARemoval(t *testing.T) {
	gone := report{StripState: proto.StripState{Written: 6, Held: 6, Healed: 6}}
	spare := report{StripState: proto.StripState{Exists: true, Written: 6, Healed: 6}}
	later := report{StripState: proto.StripState{Exists: true, Written: 7, Healed: 6}}
	for name, tt := range map[string]struct {
		census census
		want   bool
	}{
		"the holders have removed it":    {census{gone, gone, gone, spare}, false},
		"one holder has lost its file":   {census{gone, spare}, true},
		"it was made again in its place": {census{gone, gone, gone, later}, true},
	} {
		if got, _ := tt.census.exists(1); got != tt.want {
			t.Errorf("%s: exists is %v", name, got)
		}
	}
}
