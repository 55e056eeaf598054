package store_test

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"

	"sheepdog/sheep"
	"sheepdog/sheep/store"
	"sheepdog/sheep/store/vfs/vfstest"
)

func filled(b byte, n int) []byte { return bytes.Repeat([]byte{b}, n) }

// kill ends s as SIGKILL would: the disk keeps what it has, synced or not, and gets no more.
func kill(s *store.Store, f *fault) {
	f.set(func(vfstest.Op, string) error { return syscall.EIO })
	_ = s.Close(false)
}

// TestAPowerCutAtEachStepOfACheckpoint overwrites blocks until the journal has wrapped twice.
func TestAPowerCutAtEachStepOfACheckpoint(t *testing.T) {
	const objects, blocks = 3, 12
	type cut struct {
		disk     *vfstest.Memory
		answered [blocks]byte
	}
	synctest.Test(t, func(t *testing.T) {
		place := func(block int) (sheep.ObjectID, uint32) {
			return sheep.DataObject(1, uint32(block%objects)), uint32(block/objects) * 8192
		}
		disk, rng := vfstest.NewMemory(1<<40), rand.New(rand.NewPCG(1, 2))
		s, f := memoryStore(t, disk)
		for i := range uint32(objects) {
			write(t, s, sheep.DataObject(1, i), 1, sheep.Write{Create: true, Data: filled(1, 100<<10)})
		}
		var mu sync.Mutex
		var cuts []cut
		var answered [blocks]byte
		inPlace := 0
		f.set(func(op vfstest.Op, name string) error {
			mu.Lock()
			defer mu.Unlock()
			if op == vfstest.OpWrite && strings.HasPrefix(name, "obj/") {
				inPlace++
			}
			cuts = append(cuts, cut{disk.Crash(pick(rng)), answered})
			return nil
		})
		for i := range 12 * blocks {
			id, off := place(i % blocks)
			write(t, s, id, 1, sheep.Write{Off: off, Data: filled(byte(2+i), 4096), Durable: true})
			mu.Lock()
			answered[i%blocks] = byte(2 + i)
			mu.Unlock()
		}
		closeStore(t, s, true)
		if inPlace < 2*blocks || inPlace > 3*blocks {
			t.Errorf("%d writes in place, want one for each block and checkpoint", inPlace)
		}
		for i, c := range cuts {
			s, p := reopen(t, c.disk), make([]byte, 4096)
			for block, want := range c.answered {
				id, off := place(block)
				if err := s.Read(id, objectSize, p, off); err != nil || slices.Min(p) < want {
					t.Errorf("cut %d: block %d has write %d, want %d or later; error %v", i, block, slices.Min(p), want, err)
				}
			}
			closeStore(t, s, false)
		}
	})
}

func TestAnOverlayWithoutSpaceLeavesItsWritesInTheJournal(t *testing.T) {
	disk, id := vfstest.NewMemory(1<<40), sheep.DataObject(1, 0)
	s, f := memoryStore(t, disk)
	write(t, s, id, 1, sheep.Write{Create: true, Data: filled(1, 4096)})
	f.set(func(op vfstest.Op, name string) error {
		if op == vfstest.OpWrite && strings.HasPrefix(name, "obj/") {
			return syscall.ENOSPC
		}
		return nil
	})
	write(t, s, id, 1, sheep.Write{Data: filled(2, 4096), Durable: true})
	_, err := s.Write(id, objectSize, 1, &sheep.Write{Off: 4096, Data: filled(2, 4096)})
	wantError(t, err, sheep.ErrNoSpace) // a hole never enters the overlay
	wantError(t, s.Close(true), syscall.ENOSPC)
	s = reopen(t, disk.Crash(nil))
	wantBytes(t, s, id, 0, filled(2, 4096))
	closeStore(t, s, true)
}

func TestOnlyStreamsBypassTheJournal(t *testing.T) {
	for _, tt := range []struct {
		name       string
		index      func(i uint32) uint32
		flushEvery uint32
		direct     bool
	}{
		{"in sequence", func(i uint32) uint32 { return i }, 256, true},
		{"a little reordered", func(i uint32) uint32 { return i ^ 3 }, 256, true},
		{"scattered", func(i uint32) uint32 { return i * 101 % 1024 }, 256, false},
		{"a log that is flushed often", func(i uint32) uint32 { return i }, 8, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			disk, id := vfstest.NewMemory(1<<40), sheep.DataObject(1, 0)
			s := reopen(t, disk)
			write(t, s, id, 1, sheep.Write{Create: true, Data: filled(1, objectSize)})
			for i := range uint32(1024) {
				write(t, s, id, 1, sheep.Write{Off: tt.index(i) * 4096, Data: filled(2, 4096)})
				if (i+1)%tt.flushEvery == 0 {
					must(t, s.Flush(t.Context(), 1))
				}
			}
			if n := s.JournalRecords(); tt.direct && n > 100 || !tt.direct && n < 1024 {
				t.Errorf("%d records for 1024 writes", n)
			}
			after := reopen(t, disk.Crash(nil))
			wantBytes(t, after, id, 0, filled(2, objectSize))
			must(t, errors.Join(s.Close(true), after.Close(true)))
		})
	}
}

func TestAStreamGoesOnInTheNextObject(t *testing.T) {
	s := reopen(t, vfstest.NewMemory(1<<40))
	for i := range uint32(2) {
		id := sheep.DataObject(1, i)
		write(t, s, id, 1, sheep.Write{Create: true, Data: filled(1, objectSize)})
		before := s.JournalRecords()
		for off := uint32(0); off < objectSize; off += 64 << 10 {
			write(t, s, id, 1, sheep.Write{Off: off, Data: filled(2, 64<<10)})
		}
		if n := s.JournalRecords() - before; (n == 0) != (i == 1) {
			t.Errorf("%d records for object %d", n, i)
		}
	}
	closeStore(t, s, true)
}

func TestWritesOfAKilledProcessBecomeDurable(t *testing.T) {
	id := sheep.DataObject(1, 0)
	for name, secure := range map[string]func(*store.Store) error{
		"by a flush": func(s *store.Store) error { return s.Flush(t.Context(), 1) },
		"by a stamp": func(s *store.Store) error { return s.Stamp(t.Context(), id, 2) },
		"by a flush after a read": func(s *store.Store) error {
			return errors.Join(s.Read(id, objectSize, make([]byte, 1), 0), s.Flush(t.Context(), 1))
		},
		"by a clean stop": func(s *store.Store) error { return s.Close(true) },
	} {
		t.Run(name, func(t *testing.T) {
			disk := vfstest.NewMemory(1 << 40)
			s := reopen(t, disk)
			write(t, s, id, 1, sheep.Write{Create: true, Data: filled(1, 1<<20)})
			closeStore(t, s, true) // from now on only the head of a segment names the object
			s, f := memoryStore(t, disk)
			write(t, s, id, 1, sheep.Write{Data: filled(2, 1<<20)})
			kill(s, f)
			s = reopen(t, disk)
			must(t, secure(s))
			if name != "by a clean stop" {
				defer closeStore(t, s, true)
			}
			after := reopen(t, disk.Crash(nil))
			wantBytes(t, after, id, 0, filled(2, 1<<20))
			closeStore(t, after, true)
		})
	}
}

func TestCostsDoNotGrowWithTheObjectsInUse(t *testing.T) {
	const objects = 6000
	synctest.Test(t, func(t *testing.T) {
		disk, f := vfstest.NewMemory(1<<40), new(fault)
		cfg := store.Config{FS: vfstest.Hooked(disk, f.call), SegmentSize: 2 << 20, Handles: 8, Reserve: 1}
		s := openStore(t, "", cfg)
		for i := range uint32(objects) {
			write(t, s, sheep.DataObject(1, i), 1, sheep.Write{Create: true, Data: []byte{1}})
		}
		s.AgeIntents()
		synctest.Wait()
		var opens atomic.Int32
		f.set(func(op vfstest.Op, _ string) error {
			if op == vfstest.OpOpen {
				opens.Add(1)
			}
			return nil
		})
		oldest := sheep.DataObject(1, 0)
		if c, err := s.TryWrite(oldest, objectSize, 1, &sheep.Write{Data: filled(2, 4096)}); err != nil || c.Pending() || opens.Load() > 0 {
			t.Errorf("an overwrite opens %d files; waits: %t; error %v", opens.Load(), c.Pending(), err)
		}

		cfg.FS, cfg.Handles = vfstest.Hooked(disk.Crash(nil), f.call), 0
		after := openStore(t, "", cfg)
		if opens.Load() > objects/2 {
			t.Errorf("a start after a crash opens %d files", opens.Load())
		}

		if s.AgeIntents(); len(s.Intents()) != 4096 || !s.InIntentLog(oldest) {
			t.Errorf("the intent log keeps %d objects, want the latest 4096", len(s.Intents()))
		}
		must(t, errors.Join(s.Close(false), after.Close(false)))
	})
}

func TestACloneIsDurableOrRefused(t *testing.T) {
	disk, source, id := vfstest.NewMemory(1<<40), sheep.DataObject(1, 0), sheep.DataObject(2, 0)
	s := reopen(t, disk)
	clone := sheep.Write{Create: true, From: &sheep.Ref{ID: source}, Off: 2, Data: []byte("XY")}
	refused := func() {
		t.Helper()
		_, err := s.Write(id, objectSize, 1, &clone)
		if !errors.Is(err, sheep.ErrNotSupported) || sheep.IsAny(err, sheep.ErrIO, sheep.ErrNoObject) || s.Has(id) {
			t.Errorf("got %v, want only %v and no object", err, sheep.ErrNotSupported)
		}
	}
	refused()
	write(t, s, source, 1, sheep.Write{Create: true, Data: []byte("source")})
	disk.Corrupt("obj/"+source.String(), 0, 1)
	refused()
	disk.Corrupt("obj/"+source.String(), 0, 1)
	write(t, s, id, 1, clone)
	after := reopen(t, disk.Crash(nil))
	wantBytes(t, after, id, 0, []byte("soXYce"))
	wantBytes(t, after, source, 0, []byte("source"))
	must(t, errors.Join(s.Close(true), after.Close(true)))
}

func TestAPowerCutAfterABulkSync(t *testing.T) {
	for name, failure := range map[string]error{"it succeeds": nil, "it fails": syscall.EIO} {
		t.Run(name, func(t *testing.T) {
			const objects = 300
			disk := vfstest.NewMemory(1 << 40)
			var tried atomic.Bool
			s := openStore(t, "", store.Config{SegmentSize: 4 << 20, Handles: 2 * objects, FS: vfstest.Hooked(disk, func(op vfstest.Op, _ string) error {
				if op != vfstest.OpSyncAll {
					return nil
				}
				tried.Store(true)
				return failure
			})})
			for i := range uint32(objects) {
				write(t, s, sheep.DataObject(1, i), 1, sheep.Write{Create: true, Data: filled(1, 4096)})
				write(t, s, sheep.DataObject(1, i), 1, sheep.Write{Data: filled(byte(i), 4096)})
			}
			closeStore(t, s, true) // empties the journal
			if !tried.Load() {
				t.Error("the store has not synced in bulk")
			}
			s = reopen(t, disk.Crash(nil))
			for i := range uint32(objects) {
				wantBytes(t, s, sheep.DataObject(1, i), 0, filled(byte(i), 4096))
			}
			closeStore(t, s, true)
		})
	}
}

func TestOnlyLargeDeferredWritesStartTheirWriteback(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var started atomic.Int32
		stuck, cfg, id := make(chan struct{}), small, sheep.DataObject(1, 0)
		cfg.FS = vfstest.Hooked(vfstest.NewMemory(1<<40), func(op vfstest.Op, _ string) error {
			if op == vfstest.OpWriteback {
				started.Add(1)
				<-stuck
			}
			return nil
		})
		s := openStore(t, "", cfg)
		defer closeStore(t, s, true)
		defer close(stuck)
		write(t, s, id, 1, sheep.Write{Create: true})
		write(t, s, id, 1, sheep.Write{Data: filled(1, 128<<10)})
		write(t, s, id, 1, sheep.Write{Data: filled(2, 1<<20), Durable: true})
		synctest.Wait()
		before := started.Load()
		for range 100 { // none of them waits for the full queue of the drive
			write(t, s, id, 1, sheep.Write{Data: filled(3, 256<<10)})
		}
		if synctest.Wait(); before != 0 || started.Load() != 1 {
			t.Errorf("%d write-backs began before the large deferred writes and %d after them, want 0 and 1", before, started.Load())
		}
	})
}
