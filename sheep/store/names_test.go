package store_test

import (
	"errors"
	"os"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/store"
	"sheepdog/sheep/store/vfs/vfstest"
)

func TestAMissingFileIsALostCopy(t *testing.T) {
	kept, taken, removed := sheep.DataObject(1, 0), sheep.DataObject(1, 1), sheep.DataObject(1, 2)
	for _, tt := range []struct {
		name      string
		clean     bool
		meanwhile func(*testing.T, *vfstest.Memory)
		want      error
	}{
		{"after a clean stop", true, nil, sheep.ErrIO},
		{"after a crash", false, nil, sheep.ErrIO},
		{"but C Sheepdog may have removed the object", true, func(t *testing.T, disk *vfstest.Memory) { rewrite(t, disk, "config") }, sheep.ErrNoObject},
		{"by the list of the previous release", true, listing(kept, taken), sheep.ErrIO},
		{"but the previous release may have removed the object", true, listing(kept), sheep.ErrNoObject},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				disk := vfstest.NewMemory(1 << 40)
				s := reopen(t, disk)
				must(t, errors.Join(s.LogEpoch(3, twoMembers, epochTime), s.SetComplete(3)))
				for _, id := range []sheep.ObjectID{kept, taken, removed} {
					write(t, s, id, 3, sheep.Write{Create: true, Data: filled(1, 100<<10)}) // no record makes it again
				}
				sleep(time.Minute)
				remove(t, s, removed)
				must(t, disk.Remove("obj/"+taken.String()))
				wantError(t, errorOf(s.Digest(taken)), sheep.ErrIO)
				closeStore(t, s, tt.clean)
				if tt.meanwhile != nil {
					tt.meanwhile(t, disk)
				}
				for range 2 {
					s = reopen(t, disk)
					info, err := s.Stat(taken)
					wantError(t, err, tt.want)
					if ids, _ := s.IDs(0); tt.want == sheep.ErrIO && (info.WriteEpoch != 3 || !slices.Contains(ids, taken)) || s.Complete() != 3 {
						t.Errorf("the store has %v, is complete for epoch %d, and says %+v", ids, s.Complete(), info)
					}
					wantError(t, errorOf(s.Stat(removed)), sheep.ErrNoObject)
					wantBytes(t, s, kept, 0, []byte{1})
					closeStore(t, s, true)
				}
			})
		})
	}
}

// listing writes the list of objects that the previous release leaves.
func listing(ids ...sheep.ObjectID) func(*testing.T, *vfstest.Memory) {
	return func(t *testing.T, disk *vfstest.Memory) {
		var list []byte
		for _, id := range ids {
			list = append(list, id.String()+"\n"...)
		}
		f, err := disk.Open("objects.list", os.O_CREATE)
		must(t, err)
		must(t, errors.Join(errorOf(f.WriteAt(list, 0)), f.Close()))
	}
}

// The power fails when the file is gone, and the journal does not say so yet.
func TestAnInterruptedRemovalIsNoLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk, id := vfstest.NewMemory(1<<40), sheep.DataObject(1, 0)
		s := reopen(t, disk)
		write(t, s, id, 3, sheep.Write{Create: true, Data: []byte("data")})
		closeStore(t, s, true)
		var after *vfstest.Memory
		s, f := memoryStore(t, disk)
		f.set(func(op vfstest.Op, name string) error {
			if op == vfstest.OpRemove && name == "obj/"+id.String() {
				after = disk.Crash(nil)
				return after.Remove(name)
			}
			return nil
		})
		remove(t, s, id)
		closeStore(t, s, false)
		s = reopen(t, after)
		defer closeStore(t, s, true)
		wantError(t, errorOf(s.Stat(id)), sheep.ErrNoObject)
	})
}

func TestACreationOnTheOnlyDiskDoesNotWaitForTheCatalog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, f := memoryStore(t, vfstest.NewMemory(1<<40))
		defer closeStore(t, s, true)
		f.set(func(op vfstest.Op, name string) error {
			if name == "catalog" {
				t.Errorf("a creation uses the catalog: %v", op)
			}
			return nil
		})
		defer f.set(nil)
		write(t, s, sheep.DataObject(1, 0), 1, sheep.Write{Create: true, Data: filled(1, 100<<10)})
		createStrip(t, s, stripID)
	})
}

func TestADiskThatDoesNotExistIsNotMade(t *testing.T) {
	dir, mistyped := t.TempDir(), t.TempDir()+"/d1"
	cfg := small
	cfg.Disks = []string{mistyped}
	wantRefusal(t, errorOf(store.Open(dir, cfg)), "does not exist")
	s := openStore(t, dir, small)
	defer closeStore(t, s, true)
	wantRefusal(t, s.Plug([]string{mistyped}), "does not exist")
	wantError(t, errorOf(os.Stat(mistyped)), os.ErrNotExist)
	must(t, s.Plug([]string{dir + "/d1"}))
}

// rewrite replaces a file by a new one with the same content.
func rewrite(t *testing.T, disk *vfstest.Memory, name string) {
	t.Helper()
	old, err := disk.Open(name, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer old.Close()
	size, err := old.Size()
	if err != nil {
		t.Fatal(err)
	}
	b := make([]byte, size)
	if _, err := old.ReadAt(b, 0); err != nil {
		t.Fatal(err)
	}
	if err := disk.Remove(name); err != nil {
		t.Fatal(err)
	}
	renewed, err := disk.Open(name, os.O_CREATE|os.O_EXCL)
	if err != nil {
		t.Fatal(err)
	}
	defer renewed.Close()
	if _, err := renewed.WriteAt(b, 0); err != nil {
		t.Fatal(err)
	}
}
