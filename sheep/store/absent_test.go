package store_test

import (
	"strings"
	"testing"

	"sheepdog/sheep"
	"sheepdog/sheep/store/vfs/vfstest"
)

// unmount leaves a bare mount point at name, and returns the function that undoes it.
func (s *shelf) unmount(name string) (mount func()) {
	disk := s.disks[name]
	s.disks[name] = vfstest.NewMemory(1 << 32)
	return func() { s.disks[name] = disk }
}

func wantRefusal(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Fatalf("got %v, want an error with %q", err, text)
	}
}

func TestAStartNeedsTheDisksOfTheJournalsWrites(t *testing.T) {
	withShelf(t, "plain", func(t *testing.T, s *shelf) {
		startLate := func(disk string, clean bool) {
			s.stop(clean)
			mount := s.unmount(disk)
			for range 2 {
				wantRefusal(t, s.open(), "--start-without "+disk)
			}
			mount()
			must(t, s.open())
			s.want("/a active, /b active")
		}
		committed(t)(s.Write(s.onA[0], 4096, 3, &sheep.Write{Off: 16, Data: []byte("x"), Durable: true}))
		startLate("/a", false)
		wantBytes(t, s.Store, s.onA[0], 16, []byte("x"))

		before, disk := s.Usage()[0].Used, "/b"
		createStrip(t, s.Store, stripID)
		stage(t, s.Store, 1, 0, "ab")
		must(t, applyUpTo(t, s.Store, term.At(1)))
		stage(t, s.Store, 2, 2, "cd")
		if s.Usage()[0].Used > before {
			disk = "/a"
		}
		startLate(disk, true)
		wantStrip(t, s.Store, labelAt(1), 1, "abcd..")
	})
}

func TestIntentsForAnAbsentDiskCostNoCopy(t *testing.T) {
	for _, comeBack := range []func(*shelf){(*shelf).restart, func(s *shelf) { must(s.t, s.Plug([]string{"/a"})) }} {
		withShelf(t, "plain", func(t *testing.T, s *shelf) {
			stamped, torn := s.onA[0], s.onA[1]
			must(t, s.Stamp(t.Context(), stamped, 9))
			s.stop(false)
			s.disks["/a"].Corrupt(torn.String(), 100, 1) // as by a write that was never answered
			mount := s.unmount("/a")
			must(t, s.open())
			s.stop(false)
			must(t, s.open())
			s.want("/a failed, /b active", s.onA...)
			mount()
			comeBack(s)
			s.want("/a active, /b active")
			if info, _ := s.Stat(stamped); info.WriteEpoch != 9 || !s.InIntentLog(torn) {
				t.Errorf("write epoch %d, intent %v; want 9, true", info.WriteEpoch, s.InIntentLog(torn))
			}
		})
	}
}

func TestADiskThatWasGivenUpIsTakenBack(t *testing.T) {
	for states, giveUp := range map[string]func(*shelf, []string) error{
		"/c active, /b active":            (*shelf).Unplug,
		"/c active, /b active, /a active": (*shelf).Plug,
	} {
		withShelf(t, "plain", func(t *testing.T, s *shelf) {
			s.disks["/image"], s.disks["/c"] = s.disks["/a"].Crash(nil), s.disks["/a"]
			s.unmount("/a")
			s.restart()
			s.refetch(s.onA[0])
			if lost := s.Usage()[0].Lost; lost != len(s.onA)-1 {
				t.Errorf("the report has %d lost objects, want %d", lost, len(s.onA)-1)
			}
			must(t, giveUp(s, []string{"/a"}))
			s.restart()
			wantRefusal(t, s.Plug([]string{"/image"}), "outdated")
			must(t, s.Plug([]string{"/c"}))
			if ids, _ := s.NextUnreadable(t.Context()); len(ids) != len(s.onA)-1 {
				t.Errorf("recovery is told of %v, want %v", ids, s.onA[1:])
			}
			s.restart()
			s.want(states)
			wantBytes(t, s.Store, s.onA[0], 16, []byte("new"))
		})
	}
}

func TestALostMarkerIsRestoredExceptOnAnOlderImage(t *testing.T) {
	withShelf(t, "plain", func(t *testing.T, s *shelf) {
		image, genuine := s.disks["/a"].Crash(nil), s.disks["/a"]
		startWith := func(disk *vfstest.Memory) {
			s.stop(true)
			s.disks["/a"] = disk
			must(t, disk.Remove(".disk"))
			must(t, s.open())
		}
		startWith(image)
		s.want("/a failed, /b active", s.onA...)
		startWith(genuine)
		s.want("/a active, /b active")
	})
}

func TestAMissingCatalogIsExplained(t *testing.T) {
	withShelf(t, "plain", func(t *testing.T, s *shelf) {
		s.stop(true)
		must(t, s.disks[""].Remove("catalog"))
		wantRefusal(t, s.open(), "put it back")
	})
}
