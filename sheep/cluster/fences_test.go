package cluster

import (
	"errors"
	"testing"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster/access"
)

// The index of the first entry of a log may be any number, and a claim has half of it.
func TestAForwardedClaimHoldsUntilALockEnds(t *testing.T) {
	for _, asOf := range []uint32{1, 1 << 31, 1<<32 - 1} {
		c := New(Config{}).Attachments()
		if _, err := c.Forwarded(asOf).Check(5); err != nil {
			t.Errorf("as of %#x, no lock has ended: %v", asOf, err)
		}
		c.fences.raise([]sheep.VDIID{5}, 7<<32|uint64(asOf)+1)
		if _, err := c.Forwarded(asOf).Check(5); !errors.Is(err, sheep.ErrNotOwner) {
			t.Errorf("as of %#x, a lock has ended since: %v", asOf, err)
		}
	}
}

// After a recovery without a majority the indexes go on from the time of day.
func TestAForwardedClaimHoldsInALogThatHasBegunAnew(t *testing.T) {
	for _, step := range []uint64{1, 1<<31 + 1, 1<<32 - 1, 5<<32 + 1<<31} {
		cluster := New(Config{})
		c, m := cluster.Attachments(), &cluster.applier
		if err := m.Restore(1<<60, nil); err != nil {
			t.Fatal(err)
		}
		c.fences.raise([]sheep.VDIID{5}, 1<<60)
		m.Apply(Entry{Index: 1<<60 + step, Kind: EntryLeave})
		for _, vid := range []sheep.VDIID{5, 6} {
			asOf, _ := c.Judge(vid, new(access.Writer), false)
			if _, err := c.Forwarded(asOf).Check(vid); err != nil {
				t.Errorf("%#x entries later, no lock of VDI %v has ended: %v", step, vid, err)
			}
		}
	}
}
