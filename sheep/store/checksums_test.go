package store_test

import (
	"bytes"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/sheeptest"
	"sheepdog/sheep/store"
	"sheepdog/sheep/store/vfs/vfstest"
)

// wantFlipNoticed checks that read fails while a bit of the file is flipped, and only then.
func wantFlipNoticed(t *testing.T, disk *vfstest.Memory, file string, read func(p []byte) error) {
	t.Helper()
	for _, want := range []error{sheep.ErrIO, nil} {
		disk.Corrupt(file, 2, 1)
		wantError(t, read(make([]byte, 4)), want)
	}
}

func TestAFlippedBitIsAnIOError(t *testing.T) {
	disk := vfstest.NewMemory(1 << 40)
	s := reopen(t, disk)
	written, installed := sheep.DataObject(1, 0), sheep.DataObject(1, 1)
	write(t, s, written, 1, sheep.Write{Create: true})
	must(t, s.Install(t.Context(), store.Copy{ID: installed, Size: modelSize}, filling([]byte("copy"))))
	createStrip(t, s, stripID)
	for seq := range uint32(3) {
		for _, id := range []sheep.ObjectID{written, installed} {
			wantFlipNoticed(t, disk, "obj/"+id.String(), func(p []byte) error { return s.Read(id, 0, p, 0) })
			wantFlipNoticed(t, disk, "obj/"+id.String(), func([]byte) error { return errorOf(s.Digest(id)) })
		}
		wantFlipNoticed(t, disk, stripFile, func(p []byte) error { return errorOf(s.ReadStrip(stripID, 0, term.End(), p, 0)) })
		write(t, s, written, 1, sheep.Write{Off: seq, Data: []byte("x")})
		stage(t, s, seq+1, seq, "x")
		must(t, applyUpTo(t, s, term.At(seq+1)))
		if seq == 1 {
			closeStore(t, s, true)
			disk = disk.Crash(nil)
			s = reopen(t, disk)
		}
	}
	committed(t)(s.Trash(written, 1, 7, 0))
	closeStore(t, s, true)
	s = reopen(t, disk)
	defer closeStore(t, s, true)
	names, err := disk.List("trash")
	must(t, err)
	wantFlipNoticed(t, disk, "trash/"+names[0], func(p []byte) error { return s.ReadTrash(store.TrashKey{Family: 7, ID: written}, p, 0) })
}

func TestChecksumsOutsideTheIntentLogOutliveACrash(t *testing.T) {
	for name, pass := range map[string]func(*testing.T, *store.Store){
		"a checkpoint": turnJournal,
		"a seal":       func(*testing.T, *store.Store) { sleep(2 * time.Minute) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				disk, cfg := vfstest.NewMemory(1<<40), small
				cfg.FS, cfg.MaxIntents = disk, 1
				s := openStore(t, "", cfg)
				defer closeStore(t, s, true)
				id := sheep.DataObject(1, 0)
				write(t, s, id, 1, sheep.Write{Create: true, Data: bytes.Repeat([]byte{1}, 100<<10)})
				write(t, s, id+1, 1, sheep.Write{Create: true})
				pass(t, s)
				crashed := disk.Crash(nil)
				after := reopen(t, crashed)
				defer closeStore(t, after, true)
				wantFlipNoticed(t, crashed, "obj/"+id.String(), func(p []byte) error { return after.Read(id, 0, p, 0) })
			})
		})
	}
}

// TestACrashNeverLooksLikeDamage keeps the intent log so small that objects leave it, get
// sealed and enter it again all the time.
func TestACrashNeverLooksLikeDamage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		seed := sheeptest.Seed(t)
		disk, m, luck := vfstest.NewMemory(1<<40), newModel(), rand.New(rand.NewPCG(seed, 0))
		var moments []moment
		cfg := small
		cfg.MaxIntents = 1
		cfg.FS = vfstest.Hooked(disk, func(op vfstest.Op, _ string) error {
			m.mu.Lock()
			defer m.mu.Unlock()
			if (op == vfstest.OpSync || op == vfstest.OpDataSync) && luck.IntN(4) == 0 {
				moments = append(moments, moment{disk: disk.Crash(luck), want: withoutIntents(m.snapshot()), trash: m.trash})
			}
			return nil
		})
		w := worker{t, openStore(t, "", cfg), m, rand.New(rand.NewPCG(seed, 1)), 1, new(atomic.Uint32)}
		w.epoch.Store(2)
		for range 6 {
			w.run(20)
			sleep(time.Minute)
		}
		closeStore(t, w.s, true)
		for _, mo := range moments {
			revive(t, luck, mo)
		}
	})
}

func TestTryWriteNeverWaitsForTheIntentLog(t *testing.T) {
	s := reopen(t, vfstest.NewMemory(1<<40))
	defer closeStore(t, s, true)
	id, w := sheep.DataObject(1, 0), &sheep.Write{Data: []byte("new")}
	must(t, s.Install(t.Context(), store.Copy{ID: id, Size: 3}, filling([]byte("old"))))
	intent, err := s.TryWrite(id, 3, 1, w)
	wantError(t, err, store.ErrWouldWait)
	wantBytes(t, s, id, 0, []byte("old"))
	must(t, intent.Wait(t.Context()))
	committed(t)(s.TryWrite(id, 3, 1, w))
	wantBytes(t, s, id, 0, w.Data)
}

func TestACrashInTheFirstWriteToACopyIsNoDamage(t *testing.T) {
	disk, luck := vfstest.NewMemory(1<<40), rand.New(rand.NewPCG(1, 1))
	s, f := memoryStore(t, disk)
	id := sheep.DataObject(1, 0)
	must(t, s.Install(t.Context(), store.Copy{ID: id, Size: objectSize}, filling([]byte("old"))))
	var crashed []*vfstest.Memory
	f.set(func(vfstest.Op, string) error {
		crashed = append(crashed, disk.Crash(luck))
		return nil
	})
	data := bytes.Repeat([]byte{1}, 64<<10)
	write(t, s, id, 1, sheep.Write{Data: data, Durable: true})
	closeStore(t, s, true)
	for _, disk := range crashed {
		s := reopen(t, disk)
		wantError(t, s.Read(id, objectSize, data, 0), nil)
		closeStore(t, s, false)
	}
}
