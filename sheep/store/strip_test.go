package store_test

import (
	"bytes"
	"crypto/sha1"
	"errors"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"sheepdog/sheep"
	"sheepdog/sheep/sheeptest"
	"sheepdog/sheep/store"
	"sheepdog/sheep/store/vfs/vfstest"
)

const (
	stripSize                = 1 << 20
	stripID   sheep.ObjectID = 0x100000004
	stripFile                = "obj/0000000100000004_1"
)

func labelAt(seq uint32) sheep.StripLabel { return sheep.StripLabel{Index: 1, Applied: term.At(seq)} }

// committed returns a function that waits for a change and fails the test if it fails.
func committed(t *testing.T) func(store.Commit, error) {
	return func(c store.Commit, err error) {
		t.Helper()
		must(t, errors.Join(err, c.Wait(t.Context())))
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func errorOf[T any](_ T, err error) error { return err }

func createStrip(t *testing.T, s *store.Store, id sheep.ObjectID) {
	t.Helper()
	committed(t)(s.CreateStrip(id, stripSize, 1, labelAt(0), &sheep.Write{Data: []byte("......")}))
}

func stage(t *testing.T, s *store.Store, seq, off uint32, data string) {
	t.Helper()
	committed(t)(s.Stage(stripID, 1, term.At(seq), &sheep.Write{Off: off, Data: []byte(data), Durable: true}, false))
}

func applyUpTo(t *testing.T, s *store.Store, v sheep.StripVersion) error {
	return s.Apply(t.Context(), []sheep.StableVersion{{ID: stripID, Version: v}})
}

// wantStrip checks the label, the number of staged writes, and the first bytes with them.
func wantStrip(t *testing.T, s *store.Store, label sheep.StripLabel, staged int, content string) {
	t.Helper()
	got, writes, err := s.Strip(stripID)
	p := make([]byte, len(content))
	must(t, errors.Join(err, errorOf(s.ReadStrip(stripID, 0, term.End(), p, 0))))
	if got != label || len(writes) != staged || string(p) != content {
		t.Errorf("got %v, %d staged, %q; want %v, %d, %q", got, len(writes), p, label, staged, content)
	}
}

// turnJournal writes until checkpoints have freed all earlier records.
func turnJournal(t *testing.T, s *store.Store) {
	t.Helper()
	for i := range 16 {
		write(t, s, sheep.DataObject(9, 0), 1, sheep.Write{Create: i == 0, Data: make([]byte, 64<<10), Durable: true})
	}
}

func TestStagedWritesTakeEffectInVersionOrder(t *testing.T) {
	s := reopen(t, vfstest.NewMemory(1<<40))
	defer closeStore(t, s, true)
	createStrip(t, s, stripID)
	stage(t, s, 3, 2, "ccc")
	stage(t, s, 1, 1, "aaa")
	stage(t, s, 2, 0, "")
	p := make([]byte, 3)
	if _, err := s.ReadStrip(stripID, stripSize, term.At(2), p, 2); err != nil || string(p) != "aa." {
		t.Errorf("got %q, %v, want the first write alone", p, err)
	}
	must(t, applyUpTo(t, s, sheep.Term{Epoch: 2}.At(1))) // a foreign term
	wantStrip(t, s, labelAt(0), 3, ".accc.")
	must(t, applyUpTo(t, s, term.At(2)))
	must(t, applyUpTo(t, s, term.At(1)))
	wantStrip(t, s, labelAt(2), 1, ".accc.")
	for seq := range uint32(4) {
		wantError(t, errorOf(s.Stage(stripID, 1, term.At(seq), &sheep.Write{}, true)), sheep.ErrInvalid)
	}
	file := append([]byte(".aaa.."), make([]byte, stripSize-6)...)
	if sum, err := s.Digest(stripID); err != nil || sum != sha1.Sum(file) {
		t.Errorf("got digest %x, %v, want that of the applied writes", sum, err)
	}
}

func TestStripsAndWholeCopiesAreNeverConfused(t *testing.T) {
	s := reopen(t, vfstest.NewMemory(1<<40))
	defer closeStore(t, s, true)
	w := &sheep.Write{Data: []byte("x")}
	createStrip(t, s, stripID)
	wantError(t, s.Read(stripID, 0, w.Data, 0), sheep.ErrIO)
	wantError(t, errorOf(s.Write(stripID, 0, 1, w)), sheep.ErrIO)
	write(t, s, stripID, 1, sheep.Write{Create: true})
	wantError(t, errorOf(s.ReadStrip(stripID, 0, term.End(), w.Data, 0)), sheep.ErrIO)
	wantError(t, errorOf(s.Stage(stripID, 1, term.At(1), w, false)), sheep.ErrIO)
	must(t, applyUpTo(t, s, term.At(1)))
}

func TestStagedWritesOutliveCheckpointsAndRestarts(t *testing.T) {
	disk := vfstest.NewMemory(1 << 40)
	s := reopen(t, disk)
	createStrip(t, s, stripID)
	stage(t, s, 1, 0, strings.Repeat("a", sheep.MaxStaged)) // larger than the whole journal
	committed(t)(s.Stage(stripID, 5, term.At(2), &sheep.Write{Off: 1, Zero: 1}, false))
	for _, clean := range []bool{false, true, true, false} {
		turnJournal(t, s)
		closeStore(t, s, clean)
		disk = disk.Crash(nil)
		s = reopen(t, disk)
		wantStrip(t, s, labelAt(0), 2, "a\x00a")
	}
	if info, err := s.Stat(stripID); err != nil || info.WriteEpoch != 5 {
		t.Errorf("got %v, %v, want write epoch 5", info, err)
	}
	for seq, limit := range []uint64{4096, 0} {
		must(t, applyUpTo(t, s, term.At(uint32(seq+1))))
		turnJournal(t, s)
		if used, err := disk.Used("staged"); err != nil || used > limit {
			t.Errorf("spill files take %d bytes, %v; want at most %d", used, err, limit)
		}
	}
	closeStore(t, s, true)
}

func TestStripsGoThroughC(t *testing.T) {
	dir := cStore(t)
	configPath := filepath.Join(dir, "config")
	must(t, os.WriteFile(filepath.Join(dir, "obj/2000000100000000_0"), []byte{1}, 0o640))
	s := openStore(t, dir, small)
	if ids, err := s.IDs(0); err != nil || slices.Contains(ids, 0x2000000100000000) {
		t.Errorf("got %v, %v, want no strip of an attribute", ids, err)
	}
	wantStrip(t, s, sheep.StripLabel{Index: 1}, 0, "\x06")
	stage(t, s, 1, 0, "a")
	closeStore(t, s, true)
	wantFile(t, configPath, strings.Replace(configBytes, "0600", "0601", 1))
	for range 2 {
		s = openStore(t, dir, small)
		must(t, applyUpTo(t, s, term.At(1)))
		wantStrip(t, s, labelAt(1), 0, "a")
		closeStore(t, s, true)
		wantFile(t, configPath, configBytes)
	}
	must(t, os.Remove(configPath)) // C replaces it
	must(t, os.WriteFile(configPath, config.Append(nil), 0o640))
	must(t, os.WriteFile(filepath.Join(dir, stripFile), []byte("C"), 0o640))
	for range 2 {
		s = openStore(t, dir, small)
		wantStrip(t, s, sheep.StripLabel{Index: 1}, 0, "C")
		closeStore(t, s, true)
	}
}

func TestOnlyRepairsExceedTheLimitsOfStaging(t *testing.T) {
	disk := vfstest.NewMemory(1 << 40)
	s := openStore(t, "", store.Config{FS: disk, SegmentSize: 1 << 20, Reserve: 1 << 20})
	defer closeStore(t, s, true)
	createStrip(t, s, stripID)
	disk.SetFree(1 << 19)
	w := &sheep.Write{Off: 8192, Data: []byte("x")}
	wantError(t, errorOf(s.Stage(stripID, 1, term.At(1), w, false)), sheep.ErrNoSpace)
	committed(t)(s.Stage(stripID, 1, term.At(1), w, true))
	disk.SetFree(0)
	committed(t)(s.Void(stripID, term.At(1), 0))
	must(t, applyUpTo(t, s, term.At(1)))
	for seq := range uint32(4096) {
		committed(t)(s.Stage(stripID, 1, term.At(2+seq), &sheep.Write{}, false))
	}
	wantError(t, errorOf(s.Stage(stripID, 1, term.End(), &sheep.Write{}, false)), sheep.ErrAgain)
	committed(t)(s.Stage(stripID, 1, term.End(), &sheep.Write{}, true))
}

func TestAStripThatCannotBeWrittenTurnsBad(t *testing.T) {
	disk := vfstest.NewMemory(1 << 40)
	s, f := memoryStore(t, disk)
	createStrip(t, s, stripID)
	stage(t, s, 1, 0, "a")
	f.set(func(op vfstest.Op, name string) error {
		if op == vfstest.OpWrite && strings.HasPrefix(name, "obj/") {
			return syscall.EIO
		}
		return nil
	})
	wantError(t, applyUpTo(t, s, term.At(1)), sheep.ErrIO)
	for range 2 {
		if label, _, err := s.Strip(stripID); label != labelAt(0) || !errors.Is(err, sheep.ErrIO) || !s.Bad(stripID) {
			t.Errorf("got %v, %v, want a bad strip with its label", label, err)
		}
		closeStore(t, s, true)
		s = reopen(t, disk)
	}
	createStrip(t, s, stripID)
	wantStrip(t, s, labelAt(0), 0, ".")
	closeStore(t, s, true)
}

func TestACrashHidesNoDamageBesideAWriteToAStrip(t *testing.T) {
	disk := vfstest.NewMemory(1 << 40)
	s := reopen(t, disk)
	createStrip(t, s, stripID)
	stage(t, s, 1, 8192, "a")
	must(t, applyUpTo(t, s, term.At(1)))
	disk = disk.Crash(nil)
	closeStore(t, s, false)
	disk.Corrupt(stripFile, 0, 1)
	s = reopen(t, disk)
	defer closeStore(t, s, true)
	must(t, errorOf(s.ReadStrip(stripID, stripSize, term.End(), make([]byte, 1), 8192)))
	wantError(t, errorOf(s.ReadStrip(stripID, stripSize, term.End(), make([]byte, 1), 0)), sheep.ErrIO)
}

func TestAFullDiskCostsNoStrip(t *testing.T) {
	disk := vfstest.NewMemory(1 << 40)
	s, f := memoryStore(t, disk)
	createStrip(t, s, stripID)
	stage(t, s, 1, 0, "a")
	f.set(func(op vfstest.Op, name string) error {
		if op == vfstest.OpWrite && strings.HasPrefix(name, "obj/") {
			return syscall.ENOSPC
		}
		return nil
	})
	wantError(t, applyUpTo(t, s, term.At(1)), sheep.ErrNoSpace)
	closeStore(t, s, true)
	s = reopen(t, disk)
	defer closeStore(t, s, true)
	must(t, applyUpTo(t, s, term.At(1)))
	wantStrip(t, s, labelAt(1), 0, "a")
}

func TestStagedWritesGoWithTheirStrip(t *testing.T) {
	disk := vfstest.NewMemory(1 << 40)
	s := reopen(t, disk)
	defer closeStore(t, s, true)
	for name, remove := range map[string]func(){
		"discard": func() { committed(t)(s.Discard(stripID)) },
		"format":  func() { must(t, s.Format(config)) },
		"discard of a vanished file": func() {
			must(t, disk.Remove(stripFile))
			_, _, err := s.Strip(stripID)
			wantError(t, err, sheep.ErrIO)
			committed(t)(s.Discard(stripID))
		},
	} {
		createStrip(t, s, stripID)
		stage(t, s, 1, 0, "a")
		turnJournal(t, s)
		if remove(); !(stripState{}).shownBy(s, stripID) {
			t.Errorf("%s leaves the strip or its staged write", name)
		}
	}
}

func TestTheTrashKeepsAStripWithItsLabel(t *testing.T) {
	disk := vfstest.NewMemory(1 << 40)
	s := reopen(t, disk)
	createStrip(t, s, stripID)
	stage(t, s, 1, 0, "a")
	stage(t, s, 2, 1, "b")
	must(t, applyUpTo(t, s, term.At(1)))
	committed(t)(s.Void(stripID, term.At(3), 7))
	committed(t)(s.Trash(stripID, 1, 7, 0))
	closeStore(t, s, true)
	s = reopen(t, disk.Crash(nil))
	defer closeStore(t, s, true)
	key, p := store.TrashKey{Family: 7, ID: stripID}, make([]byte, 2)
	label, size, err := s.TrashedStrip(key)
	must(t, errors.Join(err, s.ReadTrash(key, p, 0)))
	want := sheep.StripLabel{Index: 1, Applied: term.At(1), Void: term.At(3), Trash: 7}
	if label != want || size != stripSize || string(p) != "a." {
		t.Errorf("got %v, %d bytes, %q; want %v and the applied write", label, size, p, want)
	}
}

func TestInstallLosesToAnyChangeOfAStrip(t *testing.T) {
	s := reopen(t, vfstest.NewMemory(1<<40))
	defer closeStore(t, s, true)
	createStrip(t, s, stripID)
	for _, change := range []func(io.WriterAt) error{
		func(io.WriterAt) error { return errorOf(s.Stage(stripID, 1, term.At(1), &sheep.Write{}, false)) },
		func(io.WriterAt) error { return applyUpTo(t, s, term.At(1)) },
		func(io.WriterAt) error { return errorOf(s.Void(stripID, term.At(2), 0)) },
	} {
		wantError(t, s.Install(t.Context(), store.Copy{ID: stripID, Size: 1}, change), store.ErrSuperseded)
	}
}

func TestConcurrentAppliesKeepLabelAndContentTogether(t *testing.T) {
	s := reopen(t, vfstest.NewMemory(1<<40))
	defer closeStore(t, s, true)
	createStrip(t, s, stripID)
	content := func(seq uint32) []byte { return bytes.Repeat([]byte{byte(seq)}, 20_000) }
	var wg sync.WaitGroup
	defer wg.Wait()
	for seq := uint32(1); seq < 200; seq++ {
		committed(t)(s.Stage(stripID, 1, term.At(seq), &sheep.Write{Data: content(seq)}, false))
		wg.Go(func() {
			p := content(0)
			applyErr := applyUpTo(t, s, term.At(seq))
			label, err := s.ReadStrip(stripID, stripSize, term.At(0), p, 0)
			if err = errors.Join(applyErr, err); err != nil || label.Applied.Seq < seq || !bytes.Equal(p, content(label.Applied.Seq)) {
				t.Errorf("after Apply of %d: got %v with content %d, %v", seq, label, p[0], err)
			}
		})
	}
}

// TestAStripSurvivesACrashAtEveryCall cuts the power before each call of the disk.
func TestAStripSurvivesACrashAtEveryCall(t *testing.T) {
	seed := sheeptest.Seed(t)
	disk, m, luck := vfstest.NewMemory(1<<40), newModel(), rand.New(rand.NewPCG(seed, 0))
	s, f := memoryStore(t, disk)
	var moments []moment
	f.set(func(op vfstest.Op, _ string) error {
		m.mu.Lock()
		defer m.mu.Unlock()
		if op != vfstest.OpRead {
			moments = append(moments, moment{disk: disk.Crash(luck), strips: maps.Clone(m.strips)})
		}
		return nil
	})
	w := worker{t, s, m, rand.New(rand.NewPCG(seed, 1)), 1, new(atomic.Uint32)}
	w.runStrips(40)
	closeStore(t, s, true)
	for _, mo := range moments {
		s := reopen(t, mo.disk)
		mo.strips.check(t, s)
		closeStore(t, s, false)
	}
}

func TestStripsThatWereCopiedWithoutTheirLabelsAreRefused(t *testing.T) {
	dir, cfg := t.TempDir(), store.Config{SegmentSize: 256 << 10}
	for _, step := range []string{"new", "copied without strips", "restarted"} {
		s, err := store.Open(dir, cfg)
		must(t, err)
		if step != "new" {
			createStrip(t, s, stripID)
		}
		must(t, s.Close(true))
		if step != "copied without strips" {
			old := dir
			dir = t.TempDir()
			must(t, os.CopyFS(dir, os.DirFS(old)))
		}
	}
	if _, err := store.Open(dir, cfg); err == nil || !strings.Contains(err.Error(), "cp -a") {
		t.Errorf("got %v, want advice on how to copy a store", err)
	}
}
