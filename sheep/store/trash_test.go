package store_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/store"
	"sheepdog/sheep/store/vfs"
	"sheepdog/sheep/store/vfs/vfstest"
)

const family = sheep.FamilyID(7)

// discard moves an object to the trash.
func discard(t *testing.T, s *store.Store, id sheep.ObjectID) {
	t.Helper()
	c, err := s.Trash(id, 2, family, 0)
	if err == nil {
		err = c.Wait(t.Context())
	}
	if err != nil {
		t.Fatal(err)
	}
}

// inTrash returns the first n bytes of an object in the trash, nil if it is not there.
func inTrash(t *testing.T, s *store.Store, id sheep.ObjectID, n int) []byte {
	t.Helper()
	p := make([]byte, n)
	switch err := s.ReadTrash(store.TrashKey{Family: family, ID: id}, p, 0); {
	case errors.Is(err, sheep.ErrNoObject):
		return nil
	case err != nil:
		t.Fatal(err)
	}
	return p
}

func TestTheTrashKeepsWhatWasRemoved(t *testing.T) {
	disk := vfstest.NewMemory(1 << 40)
	s := reopen(t, disk)
	a, b := sheep.DataObject(1, 0), sheep.DataObject(1, 1)
	write(t, s, a, 3, sheep.Write{Create: true, Data: []byte("kept")})
	write(t, s, b, 3, sheep.Write{Create: true, Data: []byte("removed")})
	discard(t, s, a)
	remove(t, s, b)
	if s.Has(a) || s.Removed(a) != 2 {
		t.Errorf("the object exists: %v, its tombstone is of epoch %d", s.Has(a), s.Removed(a))
	}
	if got := inTrash(t, s, b, 4); got != nil {
		t.Errorf("what was not meant for the trash is there: %q", got)
	}
	closeStore(t, s, true)

	s = reopen(t, disk)
	if got := inTrash(t, s, a, 6); string(got) != "kept\x00\x00" {
		t.Errorf("got %q", got)
	}
	list := s.Trashed(store.TrashKey{}, false, 10)
	if len(list) != 1 || list[0].ID != a || list[0].Epoch != 3 {
		t.Errorf("got %+v, want one object, last written in epoch 3", list)
	}
	write(t, s, a, 4, sheep.Write{Create: true, Data: []byte("renewed")})
	discard(t, s, a) // it cannot be what was deleted first
	if got := inTrash(t, s, a, 4); string(got) != "kept" || s.Has(a) {
		t.Errorf("got %q in the trash, and there is an object: %v", got, s.Has(a))
	}
	if err := s.PurgeTrash([]store.TrashKey{{Family: family, ID: a}, {Family: family, ID: b}}); err != nil {
		t.Fatal(err)
	}
	if names, err := disk.List("trash"); err != nil || len(names) != 0 {
		t.Errorf("got %v, %v after the purge", names, err)
	}
	closeStore(t, s, true)
}

func TestACopyOfAnInodeGoesToTheTrash(t *testing.T) {
	disk := vfstest.NewMemory(1 << 40)
	s := reopen(t, disk)
	id := sheep.InodeObject(1)
	write(t, s, id, 1, sheep.Write{Create: true, Data: []byte("name and map")})
	for _, want := range []string{"name\x00", "NAME\x00"} { // the second deletion is the one that did not fail
		if err := s.Keep(id, 4, family, 5); err != nil {
			t.Fatal(err)
		}
		if got := inTrash(t, s, id, 5); string(got) != want {
			t.Errorf("got %q, want %q", got, want)
		}
		write(t, s, id, 1, sheep.Write{Data: []byte("NAME")})
	}
	wantBytes(t, s, id, 0, []byte("NAME and map"))
	after := reopen(t, disk.Crash(nil))
	if got := inTrash(t, after, id, 5); string(got) != "NAME\x00" {
		t.Errorf("got %q after a power failure", got)
	}
	if names, err := disk.List("trash"); err != nil || len(names) != 1 {
		t.Errorf("got %v, %v, want one file", names, err)
	}
	closeStore(t, after, true)
	closeStore(t, s, true)
}

func TestTheTrashForgetsWithTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := reopen(t, vfstest.NewMemory(1<<40))
		defer closeStore(t, s, true)
		id := sheep.DataObject(1, 0)
		write(t, s, id, 1, sheep.Write{Create: true, Data: []byte("x")})
		discard(t, s, id)
		time.Sleep(store.DefaultTrash - time.Minute)
		synctest.Wait()
		if inTrash(t, s, id, 1) == nil {
			t.Error("it is gone after less than a day")
		}
		time.Sleep(3 * time.Minute)
		synctest.Wait()
		if inTrash(t, s, id, 1) != nil {
			t.Error("it is there after more than a day")
		}
	})
}

func TestWithoutTrashNothingIsKept(t *testing.T) {
	disk := vfstest.NewMemory(1 << 40)
	s := reopen(t, disk)
	a, b := sheep.DataObject(1, 0), sheep.DataObject(1, 1)
	write(t, s, a, 1, sheep.Write{Create: true})
	write(t, s, b, 1, sheep.Write{Create: true})
	discard(t, s, a)
	closeStore(t, s, true)
	synctest.Test(t, func(t *testing.T) {
		cfg := small
		cfg.FS, cfg.Trash = disk, -1
		s := openStore(t, "", cfg)
		defer closeStore(t, s, true)
		discard(t, s, b)
		synctest.Wait()
		if names, err := disk.List("trash"); err != nil || len(names) != 0 {
			t.Errorf("got %v, %v", names, err)
		}
		wantError(t, s.Keep(b, 4, family, 5), sheep.ErrNotSupported)
	})
}

// A finite disk has as much room as its files leave.
type finite struct {
	*vfstest.Memory
	size uint64
}

func (f finite) Space() (total, free uint64, err error) {
	used := uint64(0)
	for _, dir := range []string{"obj", "trash"} {
		if n, err := f.Used(dir); err == nil {
			used += n
		}
	}
	return f.size, f.size - min(used, f.size), nil
}

var _ vfs.FS = finite{}

func TestTheTrashYieldsBeforeAnythingIsRefused(t *testing.T) {
	const size, objects = 1 << 20, 50
	cfg := small
	cfg.Reserve = 4 * size
	disk := finite{vfstest.NewMemory(0), (objects + 6) * size}
	cfg.FS = disk
	s := openStore(t, "", cfg)
	defer closeStore(t, s, true)
	data := bytes.Repeat([]byte("data"), size/4)
	put := func(id sheep.ObjectID) error {
		c, err := s.Write(id, size, 1, &sheep.Write{Create: true, Data: data})
		if err != nil {
			return err
		}
		return c.Wait(t.Context())
	}
	for i := range uint32(objects) {
		if err := put(sheep.DataObject(1, i)); err != nil {
			t.Fatal(err)
		}
		discard(t, s, sheep.DataObject(1, i))
	}
	if r, err := s.Capacity(); err != nil || r.Free != disk.size {
		t.Errorf("got %d bytes free, %v, want all %d: the trash does not count", r.Free, err, disk.size)
	}
	if total, free := s.Space(); total != disk.size || free != disk.size {
		t.Errorf("got %d of %d bytes free, want all %d", free, total, disk.size)
	}
	id := sheep.DataObject(2, 0)
	for i := range uint32(3) {
		if err := put(id + sheep.ObjectID(i)); err != nil {
			t.Fatalf("object %d: %v", i, err)
		}
	}
	left := s.Trashed(store.TrashKey{}, false, objects)
	if len(left) == 0 || left[0].ID == sheep.DataObject(1, 0) || left[len(left)-1].ID != sheep.DataObject(1, objects-1) {
		t.Errorf("the trash has %v: the oldest did not go first", left)
	}
	for i := range uint32(objects - 2) { // a copy that recovery brings needs room, too
		err := s.Install(t.Context(), store.Copy{ID: sheep.DataObject(3, i), Size: size, Epoch: 1, LowPriority: true}, func(w io.WriterAt) error {
			_, err := w.WriteAt(data, 0)
			return err
		})
		if err != nil {
			if n := len(s.Trashed(store.TrashKey{}, false, 100)); n != 0 {
				t.Errorf("copy %d: %v, though %d objects are in the trash", i, err, n)
			}
			break
		}
	}
}

// TestWhatIsRestoredStaysInTheTrash has the older of two families asked for.
func TestWhatIsRestoredStaysInTheTrash(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 1 << 20
		cfg := small
		cfg.Reserve = 4 * size
		cfg.FS = finite{vfstest.NewMemory(0), 14 * size}
		s := openStore(t, "", cfg)
		defer closeStore(t, s, true)
		data := bytes.Repeat([]byte("data"), size/4)
		put := func(id sheep.ObjectID) error {
			c, err := s.Write(id, size, 1, &sheep.Write{Create: true, Data: data})
			if err != nil {
				return err
			}
			return c.Wait(t.Context())
		}
		const old, young = family, family + 1
		for i, f := range []sheep.FamilyID{old, old, old, young, young, young} {
			id := sheep.DataObject(1, uint32(i))
			if err := put(id); err != nil {
				t.Fatal(err)
			}
			c, err := s.Trash(id, 2, f, 2)
			if err == nil {
				err = c.Wait(t.Context())
			}
			if err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Second)
		}
		s.Trashed(store.TrashKey{Family: old}, false, 100)
		var err error
		n := uint32(0)
		for ; err == nil; n++ {
			err = put(sheep.DataObject(2, n))
		}
		if !errors.Is(err, sheep.ErrNoSpace) {
			t.Errorf("object %d: %v, want %v", n, err, sheep.ErrNoSpace)
		}
		left := s.Trashed(store.TrashKey{}, false, 100)
		if len(left) != 3 || left[0].Family != old || left[2].Family != old {
			t.Errorf("the trash has %v, want what is being restored", left)
		}
		time.Sleep(time.Minute)
		if err := put(sheep.DataObject(2, n)); err != nil {
			t.Errorf("a minute later: %v", err)
		}
	})
}

func TestASpareFileOutlivesTheTrash(t *testing.T) {
	disk := vfstest.NewMemory(1 << 40)
	s := reopen(t, disk)
	defer closeStore(t, s, true)
	id := sheep.DataObject(1, 0)
	write(t, s, id, 1, sheep.Write{Create: true, Data: []byte("x")})
	discard(t, s, id)
	before, err := disk.List("spare")
	if err != nil || len(before) == 0 {
		t.Fatalf("got %v, %v, want spare files", before, err)
	}
	if !s.MakeRoom() {
		t.Error("there was no room to give")
	}
	if after, err := disk.List("spare"); err != nil || len(after) != len(before) || inTrash(t, s, id, 1) != nil {
		t.Errorf("got %d spare files of %d, %v, and the trash has %q", len(after), len(before), err, inTrash(t, s, id, 1))
	}
}

// TestTheTrashOutlivesTheProcess kills the process soon after two removals, one of an
// object that was synced and one of an object that only the journal had.
func TestTheTrashOutlivesTheProcess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := vfstest.NewMemory(1 << 40)
		s := reopen(t, disk)
		large, small := sheep.DataObject(1, 0), sheep.DataObject(1, 1)
		data := bytes.Repeat([]byte("data"), 25<<10)
		write(t, s, large, 1, sheep.Write{Create: true, Data: data})
		write(t, s, small, 1, sheep.Write{Create: true, Data: data[:4096]})
		if err := s.FlushAll(t.Context()); err != nil {
			t.Fatal(err)
		}
		discard(t, s, large)
		if names, err := disk.List("trash"); err != nil || len(names) != 1 || strings.HasSuffix(names[0], ".tmp") {
			t.Errorf("got %v, %v, want the synced object under its final name at once", names, err)
		}
		discard(t, s, small)
		synctest.Wait()
		for _, dir := range []string{"obj", "trash"} { // the machine lives
			if err := disk.SyncDir(dir); err != nil {
				t.Fatal(err)
			}
		}
		after := reopen(t, disk.Crash(nil))
		if !bytes.Equal(inTrash(t, after, large, len(data)), data) || !bytes.Equal(inTrash(t, after, small, 4096), data[:4096]) {
			t.Errorf("got %v after the start, want both objects whole", after.Trashed(store.TrashKey{}, false, 10))
		}
		closeStore(t, after, true)
		closeStore(t, s, true)
	})
}

func TestPurgedMeansPurgedAfterACrash(t *testing.T) {
	disk := vfstest.NewMemory(1 << 40)
	s := reopen(t, disk)
	id := sheep.DataObject(1, 0)
	write(t, s, id, 1, sheep.Write{Create: true, Data: []byte("x")})
	discard(t, s, id)
	if err := s.PurgeTrash([]store.TrashKey{{Family: family, ID: id}}); err != nil {
		t.Fatal(err)
	}
	for _, dir := range []string{"obj", "trash"} { // the process dies, not the machine
		if err := disk.SyncDir(dir); err != nil {
			t.Fatal(err)
		}
	}
	after := reopen(t, disk.Crash(nil))
	if got := inTrash(t, after, id, 1); got != nil || after.Has(id) {
		t.Errorf("got %q in the trash, and there is an object: %v", got, after.Has(id))
	}
	closeStore(t, after, true)
	closeStore(t, s, true)
}

// TestTheTrashRevivesNothing cuts the power at every step of a removal to the trash and
// of the creation of another object under the same id. The store then has the old object,
// none or the new one, as after any removal, and the trash has the old one or nothing.
func TestTheTrashRevivesNothing(t *testing.T) {
	for _, size := range []int{16 << 10, 100 << 10} { // with and without a record of the content
		t.Run(fmt.Sprintf("%d bytes", size), func(t *testing.T) { trashAndRecreate(t, size) })
	}
}

func trashAndRecreate(t *testing.T, size int) {
	id := sheep.DataObject(1, 0)
	old, renewed := make([]byte, modelSize), make([]byte, modelSize)
	copy(old, bytes.Repeat([]byte{1}, size))
	copy(renewed, bytes.Repeat([]byte{2}, size))

	type crash struct {
		disk  *vfstest.Memory
		may   [][]byte // what the object may be; nil: it does not exist
		phase string
	}
	disk := vfstest.NewMemory(1 << 40)
	s, f := memoryStore(t, disk)
	write(t, s, id, 1, sheep.Write{Create: true})
	write(t, s, id, 1, sheep.Write{Data: old[:size]})
	if err := s.FlushAll(t.Context()); err != nil {
		t.Fatal(err)
	}
	var crashes []crash
	cut := func(phase string, may ...[]byte) {
		for seed := range uint64(20) {
			rng := rand.New(rand.NewPCG(seed, uint64(len(crashes))))
			crashes = append(crashes, crash{disk.Crash(pick(rng)), may, phase})
		}
	}
	during := func(phase string, may ...[]byte) {
		f.set(func(vfstest.Op, string) error { cut(phase, may...); return nil })
	}
	during("the removal", old, nil)
	discard(t, s, id)
	f.set(nil)
	cut("after the removal", nil)
	during("the creation", nil, renewed, make([]byte, modelSize))
	write(t, s, id, 3, sheep.Write{Create: true, Data: renewed[:size], Durable: true})
	f.set(nil)
	cut("after the creation", renewed)
	closeStore(t, s, false) // by then the trash is synced
	cut("after the stop", renewed)

	kept := 0
	for _, c := range crashes {
		s := reopen(t, c.disk)
		var got []byte
		if s.Has(id) {
			got = make([]byte, modelSize)
			if err := s.Read(id, 0, got, 0); err != nil {
				t.Fatal(err)
			}
		}
		if !slices.ContainsFunc(c.may, func(want []byte) bool { return bytes.Equal(got, want) && (got == nil) == (want == nil) }) {
			t.Errorf("a crash: %s: there is an object: %v, it begins with % x", c.phase, got != nil, got[:min(len(got), 4)])
		}
		if trash := inTrash(t, s, id, modelSize); trash != nil {
			kept++
			if !bytes.Equal(trash, old) {
				t.Errorf("a crash: %s: the trash has something else", c.phase)
			}
		}
		closeStore(t, s, true)
		if t.Failed() {
			return
		}
	}
	if kept == 0 {
		t.Error("no crash has left anything in the trash")
	}
}
