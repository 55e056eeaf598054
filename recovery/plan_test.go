package recovery

import (
	"errors"
	"net/netip"
	"slices"
	"testing"

	"sheepdog/sheep"
	"sheepdog/sheep/replica"
)

func TestChooseSource(t *testing.T) {
	exists := func(written, current sheep.Epoch) candidate {
		return candidate{State: replica.State{Exists: true, Written: written, UpToDateIn: current}}
	}
	absent := func(current sheep.Epoch) candidate { return candidate{State: replica.State{UpToDateIn: current}} }
	removed := func(in, current sheep.Epoch) candidate {
		return candidate{State: replica.State{Removed: true, Written: in, UpToDateIn: current}}
	}
	upToDate := func(c candidate) candidate { c.UpToDate = true; return c }
	withIntent := func(c candidate) candidate { c.InIntentLog = true; return c }
	bad := func(written sheep.Epoch) candidate {
		return candidate{State: replica.State{Exists: true, Bad: true, Written: written}}
	}
	joined := func(index uint64, c candidate) candidate { c.joined = index; return c }
	version := func(n uint64, c candidate) candidate { // of a node that has crashed in epoch 3
		c.Version, c.Member, c.left = sheep.CopyVersion{Run: 1, N: n}, 6, 4
		return c
	}
	outlived := func(skipped sheep.Epoch, c candidate) candidate { c.left, c.Skipped = 5, skipped; return c }
	living := func(c candidate) candidate { c.Member = 1; return c }

	tests := []struct {
		name   string
		copies []candidate
		self   int
		now    sheep.Epoch
		gone   []sheep.Epoch // epochs with an absent member
		want   verdict
		err    error
	}{
		{
			name:   "an up-to-date copy is the truth, however old its last write",
			copies: []candidate{exists(9, 9), upToDate(exists(2, 10))},
			now:    10, want: verdict{source: 1},
		},
		{
			name:   "the higher version breaks a tie",
			copies: []candidate{version(1, exists(3, 3)), joined(9, version(2, exists(3, 3)))},
			self:   1, now: 6, want: verdict{source: 1, same: true},
		},
		{
			name:   "a copy that has served longer beats a higher version",
			copies: []candidate{version(2, exists(3, 3)), outlived(5, version(1, exists(3, 3)))},
			self:   1, now: 6, want: verdict{source: 1, same: true},
		},
		{
			name:   "but not if its store has never seen that time",
			copies: []candidate{outlived(4, version(1, exists(3, 3))), version(2, exists(3, 3))},
			self:   1, now: 6, want: verdict{source: 1, same: true},
		},
		{
			name:   "a removal beats a copy with a lower version",
			copies: []candidate{version(1, exists(3, 3)), version(2, removed(3, 3))},
			now:    6, want: verdict{source: -1, removed: 3},
		},
		{
			name:   "but none with a higher one",
			copies: []candidate{version(2, removed(3, 3)), version(3, exists(3, 3))},
			self:   1, now: 6, want: verdict{source: 1, same: true},
		},
		{
			name:   "and none of a node that has kept running",
			copies: []candidate{version(2, removed(3, 3)), living(version(1, exists(3, 3)))},
			self:   1, now: 6, want: verdict{source: 1, same: true},
		},
		{
			name:   "the first up-to-date copy in placement order is asked",
			copies: []candidate{exists(1, 1), upToDate(exists(3, 4)), upToDate(exists(3, 4))},
			now:    4, want: verdict{source: 1},
		},
		{
			name:   "an unnoticed loss of a copy proves no removal",
			copies: []candidate{upToDate(absent(4)), exists(3, 3), upToDate(exists(3, 4))},
			self:   1, now: 4, want: verdict{source: 2, same: true},
		},
		{
			name:   "an equal and quiet copy needs no transfer",
			copies: []candidate{upToDate(exists(3, 5)), exists(3, 4)},
			self:   1, now: 5, want: verdict{source: 0, same: true},
		},
		{
			name:   "an equal copy that the truth's intent log names is compared",
			copies: []candidate{withIntent(upToDate(exists(3, 5))), exists(3, 4)},
			self:   1, now: 5, want: verdict{source: 0, stamp: true},
		},
		{
			name:   "an equal copy that its own intent log names is compared",
			copies: []candidate{upToDate(exists(3, 5)), withIntent(exists(3, 4))},
			self:   1, now: 5, want: verdict{source: 0, stamp: true},
		},
		{
			name:   "that a holder has no copy proves nothing, however sure it is of that",
			copies: []candidate{upToDate(absent(5)), upToDate(absent(5)), exists(3, 4)},
			self:   2, now: 5, want: verdict{source: 2, same: true},
		},
		{
			name:   "an object that was removed later does not exist",
			copies: []candidate{absent(5), removed(5, 5), exists(3, 4)},
			self:   2, now: 5, want: verdict{source: -1, removed: 5},
		},
		{
			name:   "one that was made again after its removal does",
			copies: []candidate{removed(3, 5), exists(4, 4)},
			self:   0, now: 5, want: verdict{source: 1},
		},
		{
			name:   "who was away learns of a removal before it forgets that it knows nothing",
			copies: []candidate{absent(2), removed(4, 4)},
			self:   0, now: 5, want: verdict{source: -1, removed: 4, same: true},
		},
		{
			name:   "a removed object's copy need not be readable",
			copies: []candidate{bad(3), removed(4, 4)},
			self:   0, now: 5, want: verdict{source: -1, removed: 4},
		},
		{
			name:   "one that was written as late as the removal must be",
			copies: []candidate{bad(4), removed(4, 4)},
			self:   0, now: 5, err: sheep.ErrIO,
		},
		{
			name:   "an absent member of a later epoch may have the object again",
			copies: []candidate{removed(3, 3), exists(2, 2)},
			self:   1, now: 5, gone: []sheep.Epoch{4}, err: sheep.ErrAgain,
		},
		{
			name:   "without an up-to-date copy the one that was up to date last decides",
			copies: []candidate{exists(3, 4), exists(2, 5), exists(2, 3)},
			self:   2, now: 6, want: verdict{source: 1, same: true},
		},
		{
			name:   "among copies current in the same epoch an existing one is preferred",
			copies: []candidate{absent(5), exists(2, 5)},
			self:   0, now: 5, want: verdict{source: 1},
		},
		{
			name:   "among those the one written later is preferred",
			copies: []candidate{exists(4, 5), exists(5, 5)},
			self:   0, now: 5, want: verdict{source: 1},
		},
		{
			name:   "ties go to the first in placement order, on every node alike",
			copies: []candidate{withIntent(exists(5, 5)), withIntent(exists(5, 5))},
			self:   1, now: 5, want: verdict{source: 0, stamp: true},
		},
		{
			name:   "a removal and a copy of the same epoch leave the copy",
			copies: []candidate{exists(5, 5), removed(5, 5)},
			self:   0, now: 6, want: verdict{source: 0, same: true},
		},
		{
			name:   "an absent member of a later epoch may hold something newer",
			copies: []candidate{exists(1, 1), exists(1, 1)},
			now:    5, gone: []sheep.Epoch{3}, err: sheep.ErrAgain,
		},
		{
			name:   "absent members of the epochs before do not matter",
			copies: []candidate{exists(1, 4), exists(1, 1)},
			self:   0, now: 5, gone: []sheep.Epoch{2, 3, 4}, want: verdict{source: 0, same: true},
		},
		{
			name:   "with an up-to-date copy absent members do not matter at all",
			copies: []candidate{exists(1, 1), upToDate(exists(1, 5))},
			self:   0, now: 5, gone: []sheep.Epoch{2, 3, 4}, want: verdict{source: 1, same: true},
		},
		{
			name:   "a copy that cannot be read is fetched, though it was written as late",
			copies: []candidate{upToDate(exists(3, 5)), bad(3)},
			self:   1, now: 5, want: verdict{source: 0},
		},
		{
			name:   "the only copy is not removed because it cannot be read",
			copies: []candidate{bad(3), absent(0)},
			self:   0, now: 5, err: sheep.ErrIO,
		},
		{
			name:   "an older copy does not take the place of a newer one that cannot be read",
			copies: []candidate{bad(5), exists(3, 4)},
			self:   1, now: 6, err: sheep.ErrIO,
		},
		{
			name:   "a copy that was current at the last write of the one that cannot be read does",
			copies: []candidate{bad(4), exists(3, 4)},
			self:   0, now: 6, want: verdict{source: 1},
		},
		{
			name:   "a node that has lived on has what one that has started again may have lost",
			copies: []candidate{joined(7, withIntent(exists(5, 5))), joined(3, withIntent(exists(5, 5)))},
			self:   0, now: 7, want: verdict{source: 1, stamp: true},
		},
		{
			name:   "even if a write that was not answered has reached that one only",
			copies: []candidate{joined(7, withIntent(exists(5, 5))), joined(3, withIntent(exists(4, 5)))},
			self:   0, now: 7, want: verdict{source: 1, stamp: true},
		},
		{
			name:   "a copy that was current later wins, however late its node has joined",
			copies: []candidate{joined(3, exists(4, 4)), joined(7, exists(5, 5))},
			self:   0, now: 7, want: verdict{source: 1},
		},
		{
			name:   "an object that nobody has does not exist",
			copies: []candidate{absent(5), absent(5)},
			now:    5, want: verdict{source: -1, same: true},
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			got, err := chooseSource(tt.copies, tt.self, tt.now, func(e sheep.Epoch, _ candidate) string {
				if slices.Contains(tt.gone, e) {
					return "10.0.0.9:7000"
				}
				return ""
			})
			if !errors.Is(err, tt.err) {
				t.Fatalf("got error %v, want %v", err, tt.err)
			}
			if err == nil && got != tt.want {
				t.Errorf("got %+v, want %+v", got, tt.want)
			}
		})
	}
}

// Both copies were written in epoch 3, and have left the intent logs. The first one lacks some of these writes.
func TestTheCopyOfARenewedStoreYields(t *testing.T) {
	copies := []candidate{
		{State: distrust(replica.State{Exists: true, Written: 3}, 3, 0)},
		{State: replica.State{Exists: true, Written: 3, UpToDateIn: 3, UpToDate: true}},
	}
	v, err := chooseSource(copies, 0, 5, func(sheep.Epoch, candidate) string { return "" })
	if err != nil || v.source != 1 || v.same {
		t.Errorf("the verdict is %+v, %v; want a comparison with the other copy", v, err)
	}
}

func TestAccounted(t *testing.T) {
	node := func(port uint16) sheep.Node {
		return sheep.Node{Addr: netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), port), VNodes: 128, Zone: sheep.ZoneID(port)}
	}
	nodes := func(ports ...uint16) (all []sheep.Node) {
		for _, p := range ports {
			all = append(all, node(p))
		}
		return all
	}
	tests := []struct {
		name    string
		epochs  [][]sheep.Node
		present []sheep.Node
		copies  int
		want    error
	}{
		{"nobody is absent", [][]sheep.Node{nodes(1, 2, 3), nodes(1, 2)}, nodes(1, 2, 3), 1, nil},
		{"fewer are absent than there are copies", [][]sheep.Node{nodes(1, 2, 3)}, nodes(1, 2), 2, nil},
		{"as many are absent as there are copies", [][]sheep.Node{nodes(1, 2, 3)}, nodes(1), 2, sheep.ErrAgain},
		{"a single copy may be on the one that is absent", [][]sheep.Node{nodes(1, 2, 3)}, nodes(1, 2), 1, sheep.ErrAgain},
		{"an epoch with one node had one copy", [][]sheep.Node{nodes(1, 2, 3), nodes(3)}, nodes(1, 2), 3, sheep.ErrAgain},
		{"those absent in different epochs add up", [][]sheep.Node{nodes(1, 2, 3, 4), nodes(1, 2, 3), nodes(1, 2)}, nodes(1, 2), 2, sheep.ErrAgain},
		{"a lost disk has nothing that was made without it", [][]sheep.Node{nodes(1, 2, 3), nodes(1, 2), nodes(1)}, nodes(1, 2, 4), 3, nil},
		{"nothing has happened since all was current", nil, nodes(1), 3, nil},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			if err := accounted(tt.epochs, tt.present, tt.copies); !errors.Is(err, tt.want) {
				t.Errorf("got %v, want %v", err, tt.want)
			}
		})
	}
}
