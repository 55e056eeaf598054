package store_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
	"sheepdog/sheep/store"
	"sheepdog/sheep/store/vfs"
	"sheepdog/sheep/store/vfs/vfstest"
)

// A shelf is a store whose disks /a and /b hold the objects ids. Each object begins with its id.
type shelf struct {
	*store.Store
	t      *testing.T
	cfg    store.Config
	disks  map[string]*vfstest.Memory // "" is the store directory
	ids    []sheep.ObjectID
	onA    []sheep.ObjectID
	broken atomic.Pointer[string] // calls fail on the files whose paths begin with this
}

func withShelf(t *testing.T, layout string, test func(*testing.T, *shelf)) {
	synctest.Test(t, func(t *testing.T) {
		s := &shelf{t: t, cfg: small, disks: make(map[string]*vfstest.Memory)}
		for _, name := range []string{"", "/a", "/b", "/c"} {
			s.disks[name] = vfstest.NewMemory(1 << 32)
		}
		s.cfg.Disks, s.cfg.OpenDisk, s.cfg.DiskErrors = []string{"/a", "/b"}, s.openDisk, 3
		must(t, s.open())
		defer s.stop(true)
		must(t, s.Format(proto.StoreConfig{Ctime: 1, Store: layout}))
		for i := range uint32(16) {
			id := sheep.DataObject(2, i)
			committed(t)(s.Write(id, 4096, 3, &sheep.Write{Create: true, Data: []byte(id.String())}))
			if s.ids = append(s.ids, id); s.has("/a", id.String()) || s.has("/a", "02/"+id.String()) {
				s.onA = append(s.onA, id)
			}
		}
		if len(s.onA) < 4 || len(s.onA) > 12 {
			t.Fatalf("one of two disks has %d of 16 objects", len(s.onA))
		}
		s.restart()
		test(t, s)
	})
}

func (s *shelf) openDisk(path string) (vfs.FS, error) {
	if s.disks[path] == nil {
		return nil, os.ErrNotExist
	}
	return vfstest.Hooked(s.disks[path], func(_ vfstest.Op, name string) error {
		if prefix := s.broken.Load(); prefix != nil && strings.HasPrefix(path+"/"+name, *prefix) {
			return syscall.EIO
		}
		return nil
	}), nil
}

func (s *shelf) open() (err error) {
	s.cfg.FS = s.disks[""]
	if s.Store, err = store.Open("/store", s.cfg); err == nil {
		awaitMoves(s.Store)
	}
	return err
}

// stop closes the store. Without clean the disks lose their power first.
func (s *shelf) stop(clean bool) {
	if s.Store == nil {
		return
	}
	for name, disk := range s.disks {
		if !clean && disk != nil {
			s.disks[name] = disk.Crash(nil)
		}
	}
	if err := s.Close(clean); clean {
		must(s.t, err)
	}
	s.Store = nil
}

func (s *shelf) restart() {
	s.stop(true)
	must(s.t, s.open())
}

func (s *shelf) has(disk, name string) bool {
	ok, _ := s.disks[disk].Exists(name)
	return ok
}

func awaitMoves(s *store.Store) {
	for _, _, moving := s.Moving(); moving; _, _, moving = s.Moving() {
		time.Sleep(time.Millisecond)
	}
}

// want checks the states of the disks, and that exactly the objects lost are unreadable.
func (s *shelf) want(states string, lost ...sheep.ObjectID) {
	s.t.Helper()
	awaitMoves(s.Store)
	var got []string
	for _, d := range s.Usage() {
		got = append(got, d.Path+" "+string(d.State))
	}
	if strings.Join(got, ", ") != states {
		s.t.Errorf("the disks are %+v, want %s", s.Usage(), states)
	}
	listed, err := s.IDs(0)
	must(s.t, errors.Join(err, s.Health()))
	for _, id := range s.ids {
		if info, _ := s.Stat(id); !slices.Contains(listed, id) || info.WriteEpoch < 3 {
			s.t.Errorf("the store has forgotten %v or its write epoch: %+v", id, info)
		}
		if !slices.Contains(lost, id) {
			wantBytes(s.t, s.Store, id, 0, []byte(id.String()))
		} else if err := s.Read(id, 0, make([]byte, 1), 0); !errors.Is(err, sheep.ErrIO) || errors.Is(err, sheep.ErrNoObject) {
			s.t.Errorf("read of the lost object %v: %v, want an I/O error", id, err)
		}
	}
}

// refetch does what recovery does.
func (s *shelf) refetch(ids ...sheep.ObjectID) {
	s.t.Helper()
	for _, id := range ids {
		must(s.t, s.Install(s.t.Context(), store.Copy{ID: id, Size: 4096, Epoch: 4}, func(w io.WriterAt) error {
			return errorOf(w.WriteAt([]byte(id.String()+"new"), 0))
		}))
	}
}

func TestUnplugTakesEverythingAlong(t *testing.T) {
	for _, layout := range []string{"plain", "tree"} {
		withShelf(t, layout, func(t *testing.T, s *shelf) {
			createStrip(t, s.Store, stripID)
			stage(t, s.Store, 1, 0, "ab")
			must(t, applyUpTo(t, s.Store, term.At(1)))
			stage(t, s.Store, 2, 2, "cd")
			trashed := s.ids[0]
			discard(t, s.Store, trashed)
			s.ids = s.ids[1:]
			must(t, errors.Join(s.Plug([]string{"/c"}), s.Unplug([]string{"/a", "/b/"})))
			awaitMoves(s.Store)
			s.disks["/c"].Corrupt(map[string]string{"tree": "02/"}[layout]+s.ids[0].String(), 100, 1)
			s.want("/c active", s.ids[0]) // the moved file has checksums
			s.ids = s.ids[1:]
			for range 2 {
				s.want("/c active")
				wantStrip(t, s.Store, labelAt(1), 1, "abcd..")
				if got := inTrash(t, s.Store, trashed, 16); string(got) != trashed.String() {
					t.Errorf("the trash has %q", got)
				}
				s.stop(false)
				must(t, s.open()) // with the old command line
			}
		})
	}
}

func TestADiskThatIsNotAsItWasLeftCostsItsObjects(t *testing.T) {
	for name, replace := range map[string]func(image *vfstest.Memory) *vfstest.Memory{
		"missing":        func(*vfstest.Memory) *vfstest.Memory { return nil },
		"emptied":        func(*vfstest.Memory) *vfstest.Memory { return vfstest.NewMemory(1 << 32) },
		"an older image": func(image *vfstest.Memory) *vfstest.Memory { return image },
	} {
		for _, clean := range []bool{true, false} {
			t.Run(fmt.Sprintf("%s, clean stop %v", name, clean), func(t *testing.T) {
				withShelf(t, "plain", func(t *testing.T, s *shelf) {
					image, written := s.disks["/a"].Crash(nil), s.onA[0]
					committed(t)(s.Write(written, 4096, 9, &sheep.Write{Off: 16, Data: []byte("x"), Durable: true}))
					time.Sleep(6 * time.Second)
					s.stop(clean)
					genuine := s.disks["/a"]
					s.disks["/a"] = replace(image)
					s.cfg.StartWithout = []string{"/a"}
					must(t, s.open())
					s.want("/a failed, /b active", s.onA...)
					if info, _ := s.Stat(written); info.WriteEpoch != 9 {
						t.Errorf("the lost object has the write epoch %d: an older copy could replace it", info.WriteEpoch)
					}
					s.disks["/a"] = genuine
					s.restart()
					if clean {
						s.want("/a active, /b active")
					} else {
						s.want("/a active, /b active", written) // its file has missed the replay
					}
				})
			})
		}
	}
}

func TestAReturningDiskBringsNothingStale(t *testing.T) {
	for _, comeBack := range []func(*shelf){(*shelf).restart, func(s *shelf) { must(s.t, s.Plug([]string{"/a"})) }} {
		withShelf(t, "plain", func(t *testing.T, s *shelf) {
			replaced, removed, unsynced := s.onA[0], s.onA[1], s.onA[2]
			committed(t)(s.Write(unsynced, 4096, 3, &sheep.Write{Data: []byte("x")}))
			s.broken.Store(new("/a/"))
			lost, err := s.NextUnreadable(t.Context()) // the probe finds the failure
			if slices.Sort(lost); err != nil || !slices.Equal(lost, s.onA) {
				t.Errorf("recovery gets %v, %v; want %v", lost, err, s.onA)
			}
			s.want("/a failed, /b active", s.onA...)
			s.refetch(replaced)
			committed(t)(s.Remove(removed, 4))
			s.ids = slices.DeleteFunc(s.ids, func(id sheep.ObjectID) bool { return id == removed })
			s.broken.Store(nil)
			comeBack(s)
			for range 2 {
				s.want("/a active, /b active", unsynced)
				wantBytes(t, s.Store, replaced, 16, []byte("new"))
				wantError(t, errorOf(s.Stat(removed)), sheep.ErrNoObject)
				s.restart()
			}
		})
	}
}

// The files of these objects have all their writes. Only their checksums are not durable.
func TestADiskThatDropsOffKeepsItsSyncedObjects(t *testing.T) {
	for _, comeBack := range []func(*shelf){
		func(s *shelf) { must(s.t, s.Plug([]string{"/a"})) },
		(*shelf).restart,
		func(s *shelf) { s.stop(false); must(s.t, s.open()) },
	} {
		withShelf(t, "plain", func(t *testing.T, s *shelf) {
			id, data := sheep.ObjectID(0), bytes.Repeat([]byte("large"), 1<<15) // too large for the journal
			for i := uint32(0); !s.has("/a", id.String()); i++ {
				id = sheep.DataObject(3, i)
				committed(t)(s.Write(id, 1<<20, 3, &sheep.Write{Create: true, Data: make([]byte, len(data))}))
			}
			s.restart()
			committed(t)(s.Write(id, 1<<20, 3, &sheep.Write{Data: data, Durable: true}))
			s.broken.Store(new("/a/"))
			must(t, errorOf(s.NextUnreadable(t.Context())))
			s.disks["/a"] = s.disks["/a"].Crash(nil)
			s.broken.Store(nil)
			comeBack(s)
			for range 2 {
				s.want("/a active, /b active")
				wantBytes(t, s.Store, id, 0, data)
				s.restart()
			}
		})
	}
}

func TestAMoveKeepsReservedSpace(t *testing.T) {
	a, b := t.TempDir(), t.TempDir()
	cfg := small
	cfg.Disks = []string{a}
	s, err := store.Open(t.TempDir(), cfg)
	must(t, err)
	defer s.Close(true)
	must(t, s.Format(proto.StoreConfig{Ctime: 1, Store: "plain"}))
	const size = 4 << 20
	reserved := []uint32{0, 1 << 20, size}
	for i, n := range reserved {
		id := sheep.DataObject(2, uint32(i))
		committed(t)(s.Write(id, size, 1, &sheep.Write{Create: true}))
		committed(t)(s.Write(id, size, 1, &sheep.Write{Off: size - n, Zero: n, Allocate: n > 0, Durable: true}))
	}
	must(t, errors.Join(s.Plug([]string{b}), s.Unplug([]string{a})))
	awaitMoves(s)
	for i, n := range reserved {
		var stat syscall.Stat_t
		must(t, syscall.Stat(filepath.Join(b, sheep.DataObject(2, uint32(i)).String()), &stat))
		if got := uint32(stat.Blocks * 512); got < n || got > n+size/8 {
			t.Errorf("an object with %d reserved bytes has %d after the move", n, got)
		}
	}
}

func TestErrorsInSeveralFilesFailADisk(t *testing.T) {
	withShelf(t, "plain", func(t *testing.T, s *shelf) {
		s.broken.Store(new("/a/" + s.onA[0].String()))
		for range 5 {
			s.want("/a active, /b active", s.onA[0])
		}
		s.broken.Store(new("/a/0"))
		for i := range uint32(16) { // no creation fails
			write(t, s.Store, sheep.DataObject(3, i), 3, sheep.Write{Create: true})
		}
		s.want("/a failed, /b active", s.onA...)
		must(t, s.Unplug([]string{"/a"}))
		s.restart()
		s.want("/b active", s.onA...)
		s.refetch(s.onA...)
		s.want("/b active")

		s.broken.Store(new("/b/"))
		time.Sleep(6 * time.Second)
		wantError(t, s.Health(), sheep.ErrIO)
		s.stop(false)
		if s.open() == nil {
			t.Fatal("the store opens without a disk")
		}
		s.broken.Store(nil)
		must(t, s.open())
		s.want("/b active")
	})
}

func TestUnplugWaitsForTheRepairOfADamagedObject(t *testing.T) {
	withShelf(t, "plain", func(t *testing.T, s *shelf) {
		s.disks["/a"].Corrupt(s.onA[0].String(), 100, 1)
		must(t, s.Unplug([]string{"/a"}))
		s.restart()
		s.want("/a draining, /b active", s.onA[0])
		if d := s.Usage()[0]; d.State != report.DiskDraining || !strings.Contains(d.Problem, s.onA[0].String()) {
			t.Errorf("the report does not name the object: %+v", d)
		}
		ids, _ := s.NextUnreadable(t.Context())
		s.refetch(ids...)
		time.Sleep(time.Minute)
		s.want("/b active")
	})
}

func TestAFullDiskOverflowsToTheOthers(t *testing.T) {
	withShelf(t, "plain", func(t *testing.T, s *shelf) {
		sparse, fresh := s.onA[0], s.onA[1]
		write(t, s.Store, sparse, 3, sheep.Write{Create: true, Data: []byte(sparse.String())})
		s.disks["/a"].SetFree(0)
		write(t, s.Store, fresh, 3, sheep.Write{Create: true, Data: []byte(fresh.String())})
		write(t, s.Store, sparse, 3, sheep.Write{Off: 1 << 20, Data: []byte("more"), Durable: true})
		s.stop(false)
		must(t, s.open())
		s.want("/a active, /b active")
		wantBytes(t, s.Store, sparse, 1<<20, []byte("more"))
	})
}

func TestDisksAreKnownByTheirMarkers(t *testing.T) {
	withShelf(t, "plain", func(t *testing.T, s *shelf) {
		s.stop(true)
		older := s.disks[""].Crash(nil)
		s.disks["/a"], s.disks["/b"], s.disks["/c"] = s.disks["/b"], nil, s.disks["/a"]
		s.cfg.Disks = []string{"/c"}
		must(t, s.open())
		s.want("/c active, /a active")
		s.stop(true)
		s.disks[""] = older
		if err := s.open(); err == nil || !strings.Contains(err.Error(), "older image") {
			t.Errorf("an outdated store directory opens with %v", err)
		}
	})
}

func TestARefusedChangeOfDisksChangesNothing(t *testing.T) {
	withShelf(t, "plain", func(t *testing.T, s *shelf) {
		s.disks["/image"], s.disks["/meta"], s.disks["/foreign"] = s.disks["/a"].Crash(nil), s.disks[""].Crash(nil), vfstest.NewMemory(1<<32)
		must(t, errorOf(s.disks["/foreign"].Open(s.ids[0].String(), os.O_CREATE)))
		s.disks["/b"].SetFree(0)
		for want, err := range map[string]error{
			"not absolute":          s.Plug([]string{"c"}),
			"does not exist":        s.Plug([]string{"/c", "/nowhere"}),
			"plugged already":       s.Plug([]string{"/a/"}),
			"overlaps":              s.Plug([]string{"/a/below"}),
			"an image of it":        s.Plug([]string{"/image"}),
			"meta-store":            s.Plug([]string{"/meta"}),
			"keep the old files":    s.Plug([]string{"/foreign"}),
			"is no drive":           s.Unplug([]string{"/b", "/c"}),
			"no drive would remain": s.Unplug([]string{"/a", "/b"}),
			"have room for":         s.Unplug([]string{"/a"}),
		} {
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want an error with %q", err, want)
			}
		}
		s.want("/a active, /b active")
		if s.has("/c", ".disk") {
			t.Error("a disk that was not plugged has a marker")
		}
	})
}

func TestForeignFilesOnADiskStay(t *testing.T) {
	withShelf(t, "tree", func(t *testing.T, s *shelf) {
		disk, names := s.disks["/c"], []string{"notes.tmp", ".trash/letter", "meta/data"}
		for _, name := range names {
			must(t, errors.Join(disk.Mkdir(path.Dir(name)), errorOf(disk.Open(name, os.O_CREATE))))
		}
		must(t, errors.Join(s.Plug([]string{"/c"}), s.Format(proto.StoreConfig{Ctime: 2, Store: "plain"})))
		s.ids = nil
		s.restart()
		must(t, s.Unplug([]string{"/c"}))
		s.want("/a active, /b active")
		for _, name := range names {
			if !s.has("/c", name) {
				t.Errorf("%s is gone", name)
			}
		}
	})
}
