package journal_test

import (
	"errors"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"sheepdog/sheep/store/journal"
	"sheepdog/sheep/store/vfs/vfstest"
)

var growing = journal.Config{FirstSize: segment, SegmentSize: 4 * segment, Segments: 3}

func TestTheJournalGrowsOnlyAsFarAsItMay(t *testing.T) {
	for limit, want := range map[int64]int64{0: 3 * segment, 4 * segment: 4 * segment, 1 << 30: 12 * segment} {
		synctest.Test(t, func(t *testing.T) {
			disk, cfg := newDisk(t), growing
			cfg.MayGrow = func(total int64) bool { return total <= limit }
			j := start(t, disk, cfg)
			for range 160 {
				wait(t, j, add(t, j, 60<<10))
				synctest.Wait()
			}
			closeJournal(t, j, false)
			j = start(t, disk, cfg)
			defer closeJournal(t, j, true)
			if used, err := disk.Used(dir); int64(used) != want || j.Size() != want {
				t.Errorf("limit %d: the files have %d bytes (%v), Size says %d, want %d", limit, used, err, j.Size(), want)
			}
		})
	}
}

func TestACrashDuringGrowthLosesNoRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk, cfg, rng := newDisk(t), growing, rand.New(rand.NewPCG(1, 2))
		var durable, freed atomic.Uint64
		cfg.Checkpoint = func(upTo uint64) error { freed.Store(upTo); return nil }
		var crashing sync.Mutex
		crashes := 0
		j := start(t, vfstest.Hooked(disk, func(op vfstest.Op, _ string) error {
			if op == vfstest.OpWrite || durable.Load() == 0 {
				return nil
			}
			crashing.Lock()
			defer crashing.Unlock()
			crashes++
			last := durable.Load()
			after, records, err := tryOpen(disk.Crash(rng), growing)
			if err == nil {
				err = errors.Join(after.Start(), after.Close(false))
			}
			if n := len(records); err != nil || last > freed.Load() && (n == 0 || records[0].Seq > freed.Load()+1 || records[n-1].Seq < last) {
				t.Errorf("crash before %s: %d records (%v), want those from %d to %d", op, n, err, freed.Load()+1, last)
			}
			return nil
		}), cfg)
		defer closeJournal(t, j, false)
		for range 40 {
			seq := add(t, j, 60<<10)
			wait(t, j, seq)
			durable.Store(seq)
		}
		synctest.Wait()
		if crashes == 0 || j.Size() <= 3*segment {
			t.Errorf("%d crashes, and the journal has %d bytes", crashes, j.Size())
		}
	})
}
