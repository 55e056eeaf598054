package store_test

import (
	"bytes"
	"errors"
	"io"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/report"
	"sheepdog/sheep/store"
	"sheepdog/sheep/store/vfs/vfstest"
)

// drop makes a disk fail and lose what was not synced. It works again afterwards.
func (s *shelf) drop(disk string) {
	s.broken.Store(new(disk + "/"))
	must(s.t, errorOf(s.NextUnreadable(s.t.Context())))
	s.disks[disk] = s.disks[disk].Crash(nil)
	s.broken.Store(nil)
}

// diskOf returns the disk that has a file.
func (s *shelf) diskOf(name string) string {
	if s.has("/a", name) {
		return "/a"
	}
	return "/b"
}

// returns are the ways in which a disk that has dropped off comes back.
var returns = map[string]func(s *shelf, disk string){
	"plugged":           func(s *shelf, disk string) { must(s.t, s.Plug([]string{disk})) },
	"after a stop":      func(s *shelf, _ string) { s.restart() },
	"after a power cut": func(s *shelf, _ string) { s.stop(false); must(s.t, s.open()) },
	"after checkpoints": func(s *shelf, disk string) {
		turnJournal(s.t, s.Store)
		must(s.t, s.Plug([]string{disk}))
	},
}

func withEachReturn(t *testing.T, test func(t *testing.T, s *shelf, dropAndReturn func(disk string))) {
	for name, comeBack := range returns {
		t.Run(name, func(t *testing.T) {
			withShelf(t, "plain", func(t *testing.T, s *shelf) {
				test(t, s, func(disk string) {
					s.drop(disk)
					comeBack(s, disk)
				})
			})
		})
	}
}

func TestAReturnedDiskIsCaughtUpFromTheJournal(t *testing.T) {
	withEachReturn(t, func(t *testing.T, s *shelf, dropAndReturn func(string)) {
		written, created := s.onA[0], sheep.ObjectID(0)
		committed(t)(s.Write(written, 4096, 5, &sheep.Write{Off: 16, Data: []byte("journal"), Durable: true}))
		committed(t)(s.Write(written, 4096, 5, &sheep.Write{Off: 17, Zero: 2, Durable: true}))
		for i := uint32(0); !s.has("/a", created.String()); i++ {
			created = sheep.DataObject(3, i)
			committed(t)(s.Write(created, 4096, 5, &sheep.Write{Create: true, Data: []byte("created")}))
		}
		dropAndReturn("/a")
		must(t, errors.Join(s.Reinstate(written), s.Reinstate(created)))
		for range 2 {
			s.want("/a active, /b active")
			wantBytes(t, s.Store, written, 16, []byte("j\x00\x00rnal"))
			wantBytes(t, s.Store, created, 0, []byte("created"))
			if info, _ := s.Stat(written); info.WriteEpoch != 5 || !s.InIntentLog(written) {
				t.Errorf("write epoch %d, intent %v; want 5, true", info.WriteEpoch, s.InIntentLog(written))
			}
			s.stop(false)
			must(t, s.open())
		}
		s.restart()
		if names, _ := s.disks[""].List("missed"); len(names) > 0 {
			t.Errorf("the store still keeps %v", names)
		}
	})
}

// The name of the new file is durable, and its size is not.
func TestAnEmptyFileOfAReturnedDiskIsNoRemoval(t *testing.T) {
	withEachReturn(t, func(t *testing.T, s *shelf, dropAndReturn func(string)) {
		id := sheep.DataObject(3, 0)
		committed(t)(s.Write(id, 4096, 5, &sheep.Write{Create: true, Data: []byte("created")}))
		disk := s.diskOf(id.String())
		must(t, s.disks[disk].SyncDir("."))
		dropAndReturn(disk)
		must(t, s.Reinstate(id))
		wantBytes(t, s.Store, id, 0, []byte("created"))
	})
}

func TestABadObjectThatWasMadeAgainOutlivesAPowerCut(t *testing.T) {
	withShelf(t, "plain", func(t *testing.T, s *shelf) {
		id := s.onA[0]
		committed(t)(s.Write(id, 4096, 5, &sheep.Write{Data: []byte("old"), Durable: true}))
		s.drop("/a")
		committed(t)(s.Remove(id, 5))
		committed(t)(s.Write(id, 4096, 5, &sheep.Write{Create: true, Data: []byte("new")}))
		s.stop(false)
		must(t, s.open())
		wantBytes(t, s.Store, id, 0, []byte("new"))
	})
}

func TestAStripOfAReturnedDiskIsCaughtUp(t *testing.T) {
	withEachReturn(t, func(t *testing.T, s *shelf, dropAndReturn func(string)) {
		createStrip(t, s.Store, stripID)
		stage(t, s.Store, 1, 0, "ab")
		turnJournal(t, s.Store) // only a spill file has that write now
		stage(t, s.Store, 2, 2, "cd")
		must(t, applyUpTo(t, s.Store, term.At(1)))
		dropAndReturn(s.diskOf(stripID.String() + "_" + string('0'+rune(labelAt(0).Index))))
		must(t, s.Reinstate(stripID))
		for range 2 {
			wantStrip(t, s.Store, labelAt(1), 1, "abcd..")
			s.stop(false)
			must(t, s.open())
		}
	})
}

func TestOnlySalvageTakesACopyThatMayLackAWrite(t *testing.T) {
	withEachReturn(t, func(t *testing.T, s *shelf, dropAndReturn func(string)) {
		const size, chunk = 4 << 20, 64 << 10
		id := sheep.DataObject(3, 0)
		committed(t)(s.Write(id, size, 3, &sheep.Write{Create: true, Data: []byte("old")}))
		s.restart()
		committed(t)(s.Write(id, size, 3, &sheep.Write{Off: 3, Data: []byte("small"), Durable: true}))
		committed(t)(s.Write(id, size, 3, &sheep.Write{Off: 4 * chunk, Data: bytes.Repeat([]byte{1}, 2*chunk)}))
		disk := s.diskOf(id.String())
		s.broken.Store(new(disk + "/")) // before the deferred write is flushed
		dropAndReturn(disk)
		wantError(t, s.Reinstate(id), sheep.ErrIO)
		wantDoubts(t, s.Store, id, size, report.Range{Start: 4 * chunk, End: 6 * chunk})
		must(t, s.Salvage(id, size))
		s.stop(false)
		must(t, s.open())
		wantBytes(t, s.Store, id, 0, []byte("oldsmall"))
	})
}

func wantDoubts(t *testing.T, s *store.Store, id sheep.ObjectID, size uint32, want ...report.Range) {
	t.Helper()
	if got, err := s.Doubts(id, size); err != nil || !slices.Equal(got, want) {
		t.Errorf("in doubt: %v, %v; want %v", got, err, want)
	}
}

func TestSalvageKeepsTheRestOfADamagedFile(t *testing.T) {
	withShelf(t, "plain", func(t *testing.T, s *shelf) {
		const size = 1 << 20
		id, data := sheep.DataObject(3, 0), bytes.Repeat([]byte{7}, size)
		committed(t)(s.Write(id, size, 3, &sheep.Write{Create: true, Data: data}))
		s.restart()
		s.disks[s.diskOf(id.String())].Corrupt(id.String(), 8200, 1)
		if doubts, err := s.Doubts(id, size); err != nil || len(doubts) != 1 || doubts[0].Start > 8200 || doubts[0].End <= 8200 || doubts[0].End > size/4 {
			t.Errorf("in doubt: %v, %v; want the surroundings of byte 8200", doubts, err)
		}
		must(t, s.Salvage(id, size))
		s.restart()
		data[8200] ^= 1
		wantBytes(t, s.Store, id, 0, data)
	})
}

// The power fails when the new file is in place, and the object is still on the list.
func TestMissedWritesStayOutOfAReplacement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk, id := vfstest.NewMemory(1<<40), sheep.DataObject(1, 0)
		s, f := memoryStore(t, disk)
		write(t, s, id, 1, sheep.Write{Create: true, Data: []byte("old")})
		f.set(badSync(id.String()))
		turnJournal(t, s)
		var after *vfstest.Memory
		f.set(func(_ vfstest.Op, name string) error {
			if after == nil && strings.HasPrefix(name, "damaged.list") {
				after = disk.Crash(nil)
				return syscall.EIO
			}
			return nil
		})
		must(t, s.Install(t.Context(), store.Copy{ID: id, Size: modelSize, Epoch: 1}, func(w io.WriterAt) error {
			return errorOf(w.WriteAt([]byte("new"), 0))
		}))
		_ = s.Close(false) // the store has failed
		s = reopen(t, after)
		defer closeStore(t, s, true)
		wantError(t, s.Reinstate(id), sheep.ErrIO)
		must(t, s.Salvage(id, modelSize))
		wantBytes(t, s, id, 0, []byte("new"))
	})
}

// The name of the new file was never durable.
func TestAnObjectThatOnlyTheJournalHasCanBeSalvaged(t *testing.T) {
	withEachReturn(t, func(t *testing.T, s *shelf, dropAndReturn func(string)) {
		id := sheep.DataObject(3, 0)
		committed(t)(s.Write(id, 4096, 5, &sheep.Write{Create: true, Data: []byte("created")}))
		dropAndReturn(s.diskOf(id.String()))
		must(t, errorOf(s.Doubts(id, 4096)))
		must(t, s.Salvage(id, 4096))
		wantBytes(t, s.Store, id, 0, []byte("created"))
	})
}
