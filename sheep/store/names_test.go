package store_test

import (
	"net/netip"
	"os"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/store"
	"sheepdog/sheep/store/vfs/vfstest"
)

// TestAStoreThatLostFilesIsAnotherOne removes files of objects while the store is closed.
func TestAStoreThatLostFilesIsAnotherOne(t *testing.T) {
	objects := []sheep.ObjectID{sheep.DataObject(1, 0), sheep.DataObject(1, 1), sheep.DataObject(1, 2)}
	for _, tt := range []struct {
		name    string
		clean   bool // the stop before
		open    bool // the store is, when they are removed
		missing int  // files
		config  bool // C Sheepdog has written the config file since
		another bool
	}{
		{"nothing is missing", true, false, 0, false, false},
		{"a file is missing", true, false, 1, false, true},
		{"a file was removed before the stop", true, true, 1, false, true},
		{"C Sheepdog has removed an object", true, false, 1, true, false},
		{"nothing is missing after a crash", false, false, 0, false, false},
		{"an object was perhaps removed before a crash", false, false, 1, false, false},
		{"no file is left after a crash", false, false, 3, false, true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				disk := vfstest.NewMemory(1 << 40)
				s := reopen(t, disk)
				addr := netip.MustParseAddrPort("10.0.0.1:7000")
				id, err := s.Identify(addr)
				if err != nil {
					t.Fatal(err)
				}
				if err := s.LogEpoch(3, []sheep.Node{{Addr: addr, Store: id, VNodes: 1}}, time.Now()); err != nil {
					t.Fatal(err)
				}
				if err := s.SetComplete(3); err != nil {
					t.Fatal(err)
				}
				extra := sheep.DataObject(1, 9)
				for _, id := range append(objects, extra) {
					write(t, s, id, 3, sheep.Write{Create: true, Data: []byte("data"), Durable: true})
				}
				sleep(time.Minute)
				c, err := s.Remove(extra, 3) // which is no loss
				if err == nil {
					err = c.Wait(t.Context())
				}
				if err != nil {
					t.Fatal(err)
				}
				if !tt.open {
					closeStore(t, s, tt.clean)
				}
				for _, id := range objects[:tt.missing] {
					if err := disk.Remove("obj/" + id.String()); err != nil {
						t.Fatal(err)
					}
				}
				if tt.open {
					closeStore(t, s, tt.clean)
				}
				if tt.config {
					rewrite(t, disk, "config")
				}
				s = reopen(t, disk)
				defer closeStore(t, s, true)
				now, err := s.Identify(addr)
				if err != nil {
					t.Fatal(err)
				}
				if another := now != id; another != tt.another {
					t.Errorf("the store is another one: %t, want %t", another, tt.another)
				}
				want := sheep.Epoch(3)
				if tt.another {
					want = 0
				}
				if got := s.LatestEpoch(); got != want {
					t.Errorf("its latest epoch is %d, want %d", got, want)
				}
				if got := s.Complete(); got != want {
					t.Errorf("it was complete for epoch %d, want %d", got, want)
				}
				if !tt.clean {
					return
				}
				for _, id := range objects[tt.missing:] {
					wantBytes(t, s, id, 0, []byte("data"))
				}
			})
		})
	}
}

// TestTheRemovalOfTheLastObjectMayLackItsRecord cuts the power when the file is gone, and the
// journal does not say so yet.
func TestTheRemovalOfTheLastObjectMayLackItsRecord(t *testing.T) {
	t.Run("in the run that has listed it", func(t *testing.T) { removeLastObject(t, false) })
	t.Run("right after a start", func(t *testing.T) { removeLastObject(t, true) })
}

func removeLastObject(t *testing.T, restart bool) {
	synctest.Test(t, func(t *testing.T) {
		disk, cfg := vfstest.NewMemory(1<<40), small
		object, addr := sheep.DataObject(1, 0), netip.MustParseAddrPort("10.0.0.1:7000")
		var after *vfstest.Memory
		cfg.FS = vfstest.Hooked(disk, func(op vfstest.Op, name string) error {
			if op == vfstest.OpRemove && name == "obj/"+object.String() {
				after = disk.Crash(nil)
				return after.Remove(name)
			}
			return nil
		})
		s := openStore(t, "", cfg)
		before, err := s.Identify(addr)
		if err != nil {
			t.Fatal(err)
		}
		write(t, s, object, 3, sheep.Write{Create: true, Data: []byte("data"), Durable: true})
		sleep(time.Minute)
		if restart {
			closeStore(t, s, false)
			s = openStore(t, "", cfg)
		}
		if _, err := s.Remove(object, 3); err != nil || after == nil {
			t.Fatalf("no file was removed: %v", err)
		}
		closeStore(t, s, false)
		s = reopen(t, after)
		defer closeStore(t, s, true)
		if now, err := s.Identify(addr); err != nil || now != before {
			t.Errorf("the store is %v, %v; want %v", now, err, before)
		}
	})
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

// TestTheListOfAHealthyStore has trouble with the list, or loses its power, while nobody but
// the store removes files.
func TestTheListOfAHealthyStore(t *testing.T) {
	object := func(i uint32) sheep.ObjectID { return sheep.DataObject(1, i) }
	remove := func(t *testing.T, s *store.Store, id sheep.ObjectID) {
		t.Helper()
		c, err := s.Remove(id, 3)
		if err == nil {
			err = c.Wait(t.Context())
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	for _, tt := range []struct {
		name string
		live func(t *testing.T, s *store.Store, f *fault)
		end  string // "clean", "killed" or "no power"
	}{
		{"objects are removed while the list cannot be written", func(t *testing.T, s *store.Store, f *fault) {
			f.set(func(_ vfstest.Op, name string) error {
				if strings.HasPrefix(name, "objects.list") {
					return syscall.EIO
				}
				return nil
			})
			for i := range uint32(4) {
				remove(t, s, object(i))
				sleep(time.Minute)
			}
			f.set(nil)
		}, "clean"},
		{"the names of all objects are not durable but by the journal", func(*testing.T, *store.Store, *fault) {}, "no power"},
		{"the last object is removed before the list is written again", func(t *testing.T, s *store.Store, _ *fault) {
			for i := range uint32(5) {
				remove(t, s, object(i))
			}
		}, "killed"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				disk := vfstest.NewMemory(1 << 40)
				s, f := memoryStore(t, disk)
				addr := netip.MustParseAddrPort("10.0.0.1:7000")
				id, err := s.Identify(addr)
				if err != nil {
					t.Fatal(err)
				}
				for i := range uint32(5) {
					write(t, s, object(i), 3, sheep.Write{Create: true, Data: []byte("data"), Durable: true})
				}
				sleep(time.Minute)
				tt.live(t, s, f)
				after := disk
				if tt.end == "no power" {
					after = disk.Crash(nil)
				}
				closeStore(t, s, tt.end == "clean")
				s = reopen(t, after)
				defer closeStore(t, s, true)
				if now, err := s.Identify(addr); err != nil || now != id {
					t.Errorf("the store is %v, and was %v: %v", now, id, err)
				}
			})
		})
	}
}

func TestAFailedPlugKeepsTheListOfObjects(t *testing.T) {
	for _, broken := range []string{"obj/.disk", "catalog", "disks"} {
		disk, id := vfstest.NewMemory(1<<32), sheep.DataObject(1, 0)
		s := reopen(t, disk)
		must(t, s.LogEpoch(1, twoMembers, epochTime))
		write(t, s, id, 1, sheep.Write{Create: true, Data: []byte("data")})
		closeStore(t, s, true)

		cfg := small
		cfg.OpenDisk = vfstest.Subdisks(disk)
		cfg.FS = vfstest.Hooked(disk, func(op vfstest.Op, name string) error {
			if op == vfstest.OpWrite && strings.HasPrefix(name, broken) {
				return syscall.EIO
			}
			return nil
		})
		s = openStore(t, "", cfg)
		wantError(t, s.Plug([]string{"/a"}), syscall.EIO)
		intact, emptied := disk.Crash(nil), disk.Crash(nil)
		s.Close(false) // the store may have failed

		s = reopen(t, intact)
		wantBytes(t, s, id, 0, []byte("data"))
		closeStore(t, s, true)

		must(t, emptied.Remove("obj/"+id.String()))
		if s = reopen(t, emptied); s.LatestEpoch() != 0 {
			t.Errorf("after an error in %s, an emptied store passes for the one before", broken)
		}
		closeStore(t, s, true)
	}
}
