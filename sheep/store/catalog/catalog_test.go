package catalog

import (
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"sheepdog/sheep"
)

func TestTheLogFollowsTheCatalogAndStaysShort(t *testing.T) {
	c, want, rng := New(), map[sheep.ObjectID]Entry{}, rand.New(rand.NewPCG(1, 2))
	c.SetAll(map[sheep.ObjectID]Entry{})
	var log []byte
	for range 200 {
		for range 50 {
			if id := sheep.ObjectID(rng.IntN(20)); rng.IntN(3) == 0 {
				c.Withdraw(id)
				delete(want, id)
			} else {
				want[id] = Entry{Disk: rng.Uint32(), Epoch: 7, Part: uint16(rng.IntN(3))}
				c.Set(id, want[id])
			}
		}
		b, off := c.TakeLog()
		log = append(log[:off], b...)
		if got, err := Decode(log); err != nil || !maps.Equal(got, want) || len(log) > 2*slack {
			t.Fatalf("a log of %d bytes has %v, %v; want %v", len(log), got, err, want)
		}
	}
}

func TestOnlyTheLastWriteMayBeTorn(t *testing.T) {
	c := New()
	c.SetAll(map[sheep.ObjectID]Entry{1: {}})
	synced, _ := c.TakeLog()
	c.Set(2, Entry{})
	c.Set(3, Entry{})
	tail, _ := c.TakeLog()
	for at := range len(synced) + len(tail) {
		log := slices.Concat(synced, tail)
		log[at] ^= 1
		got, err := Decode(log)
		if (err != nil) != (at < len(synced)) || err == nil && len(got) != (at-len(magic))/recordSize {
			t.Errorf("with damage at %d: %v, %v", at, got, err)
		}
	}
}

func FuzzDecode(f *testing.F) {
	f.Add(appendRecord([]byte(magic), 1, Entry{Disk: 2, Epoch: 3, Part: 4}, true))
	f.Fuzz(func(t *testing.T, log []byte) {
		want, _ := Decode(log)
		c := New()
		c.SetAll(want)
		log, _ = c.TakeLog()
		if got, err := Decode(log); err != nil || !maps.Equal(got, want) {
			t.Errorf("got %v, %v; want %v", got, err, want)
		}
	})
}

func TestTheLogKeepsTheSpaceOfFiles(t *testing.T) {
	for bytes, want := range map[uint64]uint64{0: 0, 512: 4096, 4<<20 + 4096: 4<<20 + 4096, 16<<20 + 1: 16<<20 + 64<<10, 4 << 30: 4 << 30} {
		c := New()
		c.Set(1, Entry{Disk: 3})
		c.Set(2, Entry{Disk: 3})
		c.Measure(1, bytes)
		log, _ := c.TakeLog()
		entries, err := Decode(log)
		c.SetAll(entries)
		others := make(map[sheep.ObjectID]struct{})
		if got := c.Used(others)[3]; err != nil || got != want || len(others) != 1 {
			t.Errorf("a file of %d bytes: got %d bytes and %d files to look at (%v), want %d and 1", bytes, got, len(others), err, want)
		}
	}
}
