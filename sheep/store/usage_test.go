package store_test

import (
	"bytes"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/store"
	"sheepdog/sheep/store/vfs"
	"sheepdog/sheep/store/vfs/vfstest"
)

// countLooks returns disk with a counter of the calls that open or measure files of objects. A
// look at their whole directory fails the test.
func countLooks(t *testing.T, disk vfs.FS) (vfs.FS, *atomic.Int64) {
	looks := new(atomic.Int64)
	return vfstest.Hooked(disk, func(op vfstest.Op, name string) error {
		if op == vfstest.OpUsed && name == "obj" {
			t.Error("the store has looked at every file")
		}
		if (op == vfstest.OpOpen || op == vfstest.OpUsed) && strings.HasPrefix(name, "obj/0") {
			looks.Add(1)
		}
		return nil
	}), looks
}

func wantUsed(t *testing.T, s *store.Store, disk *vfstest.Memory) {
	t.Helper()
	if want, err := disk.Used("obj"); err != nil || s.Usage()[0].Used != want {
		t.Errorf("objects take %d bytes (%v), the store says %d", want, err, s.Usage()[0].Used)
	}
}

func TestTheStartAndUsageLookOnlyAtRecentFiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const objects, recent = 500, 4
		disk, cfg := vfstest.NewMemory(1<<40), small
		cfg.FS, cfg.MaxIntents = disk, recent
		s := openStore(t, "", cfg)
		for i := range uint32(objects) {
			write(t, s, sheep.DataObject(1, i), 1, sheep.Write{Create: true, Data: bytes.Repeat([]byte{1}, int(1+i%3)*4096)})
		}
		closeStore(t, s, true) // the replay has no records of these creations
		s = openStore(t, "", cfg)
		time.Sleep(2 * time.Minute)
		write(t, s, sheep.DataObject(1, 7), 1, sheep.Write{Off: 1 << 20, Data: []byte("grows"), Durable: true})
		wantUsed(t, s, disk)
		killed := disk.Kill()
		closeStore(t, s, false)

		var looks *atomic.Int64
		cfg.FS, looks = countLooks(t, killed)
		s = openStore(t, "", cfg)
		defer closeStore(t, s, true)
		wantUsed(t, s, killed)
		if got := looks.Load(); got > 10*recent {
			t.Errorf("the start and Usage have looked %d times at files of %d objects, of which %d are recent", got, objects, recent)
		}
	})
}

func TestUsageFollowsObjectsThatLeaveTheIntentLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk, cfg := vfstest.NewMemory(1<<40), small
		cfg.FS, cfg.MaxIntents = disk, 2
		s := openStore(t, "", cfg)
		for round := range uint32(6) {
			for i := range uint32(10) {
				write(t, s, sheep.DataObject(1, i), 1, sheep.Write{Create: round == 0, Off: round << 16, Data: []byte("x"), Durable: true})
			}
			wantUsed(t, s, disk)
			if round%2 == 0 {
				time.Sleep(2 * time.Minute)
			} else {
				closeStore(t, s, round == 1)
				s = openStore(t, "", cfg)
			}
			wantUsed(t, s, disk)
		}
		closeStore(t, s, true)
	})
}

func TestAnEmptyStoreIsSmallAndGrowsUnderLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := vfstest.NewMemory(1 << 40)
		s := openStore(t, "", store.Config{FS: disk})
		id := sheep.DataObject(1, 0)
		write(t, s, id, 1, sheep.Write{Create: true})
		log := func(bytes int, pause time.Duration) (journal, spare uint64) {
			for i := range bytes >> 16 {
				write(t, s, id, 1, sheep.Write{Data: []byte(strings.Repeat("x", 1<<16-1) + strconv.Itoa(i%10)), Durable: true})
				time.Sleep(pause)
			}
			synctest.Wait()
			journal, _ = disk.Used("journal")
			return journal, s.SpareBytes()
		}
		if journal, spare := log(5<<20, 3*time.Second); journal+spare > 24<<20 || spare < journal {
			t.Errorf("after slow writes the journal has %d bytes and the spare files %d", journal, spare)
		}
		if journal, spare := log(8<<20, 0); journal < 16<<20 || journal > 48<<20 || spare < journal {
			t.Errorf("after a burst of 8 MiB the journal has %d bytes and the spare files %d", journal, spare)
		}
		closeStore(t, s, false)
		s = openStore(t, "", store.Config{FS: disk})
		defer closeStore(t, s, true)
		wantBytes(t, s, id, 1<<16-2, []byte("x7"))
	})
}
