package store_test

import (
	"errors"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/store"
	"sheepdog/sheep/store/vfs"
	"sheepdog/sheep/store/vfs/vfstest"
)

// A cloneRig is a store whose journal is large enough for a few lazy clones.
type cloneRig struct {
	*store.Store
	*fault
	t       *testing.T
	disk    *vfstest.Memory
	content []byte // of the source
}

const cloneSize = 200 << 10

var cloneSource = sheep.DataObject(1, 0)

func inCloneRig(t *testing.T, fn func(*testing.T, *cloneRig)) {
	synctest.Test(t, func(t *testing.T) {
		r := &cloneRig{t: t, disk: vfstest.NewMemory(1 << 40)}
		r.Store, r.fault = memoryStore(t, r.disk)
		r.content = slices.Concat(filled(1, 64<<10), filled(0, 64<<10), filled(2, 72<<10))
		r.write(cloneSource, sheep.Write{Create: true, Data: r.content})
		fn(t, r)
		closeStore(t, r.Store, false)
	})
}

func (r *cloneRig) write(id sheep.ObjectID, w sheep.Write) {
	r.t.Helper()
	w.Durable = true
	committed(r.t)(r.Write(id, cloneSize, 1, &w))
}

func cloneOf(source sheep.ObjectID) *sheep.Write {
	return &sheep.Write{Create: true, From: &sheep.Ref{ID: source, Policy: sheep.Replicated(3)}, Data: filled(3, 4096)}
}

// clone makes id a clone with a block of its own, and returns its content.
func (r *cloneRig) clone(id sheep.ObjectID) []byte {
	r.t.Helper()
	r.write(id, *cloneOf(cloneSource))
	return slices.Concat(filled(3, 4096), r.content[4096:])
}

func TestOnlyAFewClonesAreCopiedAfterTheirAnswers(t *testing.T) {
	inCloneRig(t, func(t *testing.T, r *cloneRig) {
		var reads atomic.Int32
		r.set(func(op vfstest.Op, _ string) error {
			if op == vfstest.OpRead {
				reads.Add(1)
			}
			return nil
		})
		r.write(cloneSource, sheep.Write{Data: r.content[:4096]}) // the store learns that the disk has room
		for round := range uint32(2) {
			lazy := 0
			for reads.Store(0); lazy < 20; lazy++ {
				if r.clone(sheep.DataObject(sheep.VDIID(2+lazy), round)); reads.Load() > 0 {
					break
				}
			}
			if want := small.Segments * int(small.SegmentSize) / cloneSize; lazy != want {
				t.Errorf("round %d: %d clones were made without reading, want %d", round, lazy, want)
			}
			time.Sleep(time.Second)
		}
	})
}

func TestALazyCloneOutlivesAPowerCutAtEachStep(t *testing.T) {
	id := sheep.DataObject(2, 0)
	for name, next := range map[string]func(*cloneRig){
		"nothing happens":           func(*cloneRig) {},
		"the source is removed":     func(r *cloneRig) { committed(r.t)(r.Remove(cloneSource, 1)) },
		"the source is trashed":     func(r *cloneRig) { committed(r.t)(r.Trash(cloneSource, 1, 1, 1)) },
		"the source is overwritten": func(r *cloneRig) { r.write(cloneSource, sheep.Write{Data: filled(9, cloneSize)}) },
		"the source is made anew":   func(r *cloneRig) { r.write(cloneSource, sheep.Write{Create: true}) },
		"the source is installed": func(r *cloneRig) {
			must(r.t, r.Install(r.t.Context(), store.Copy{ID: cloneSource, Size: cloneSize}, func(io.WriterAt) error { return nil }))
		},
		"the journal goes round": func(r *cloneRig) {
			for range 20 {
				r.write(sheep.DataObject(3, 0), sheep.Write{Create: true, Data: filled(9, 64<<10)})
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			inCloneRig(t, func(t *testing.T, r *cloneRig) {
				want := r.clone(id)
				r.write(id, sheep.Write{Off: 64<<10 - 2, Data: []byte("edge")})
				r.write(id, sheep.Write{Off: 196 << 10, Zero: 512})
				copy(want[64<<10-2:], "edge")
				clear(want[196<<10:][:512])
				wantBytes(t, r.Store, id, 0, want)

				var mu sync.Mutex
				cuts, rng := []*vfstest.Memory{r.disk.Crash(nil)}, rand.New(rand.NewPCG(1, 2))
				r.set(func(vfstest.Op, string) error {
					mu.Lock()
					defer mu.Unlock()
					cuts = append(cuts, r.disk.Crash(pick(rng)))
					return nil
				})
				next(r)
				time.Sleep(time.Second)
				r.set(nil)
				wantBytes(t, r.Store, id, 0, want)
				for _, cut := range append(cuts, r.disk.Crash(nil)) {
					s := reopen(t, cut)
					wantBytes(t, s, id, 0, want)
					closeStore(t, s, false)
				}
			})
		})
	}
}

func TestALazyCloneOfALostSourceIsBad(t *testing.T) {
	inCloneRig(t, func(t *testing.T, r *cloneRig) {
		id, name := sheep.DataObject(2, 0), "obj/"+cloneSource.String()
		r.clone(id)
		cut := r.disk.Crash(nil)
		must(t, cut.Remove(name))
		for range 2 { // the second start has no record of the clone
			s := reopen(t, cut)
			wantError(t, s.Read(id, cloneSize, make([]byte, 1), 8192), sheep.ErrIO)
			wantError(t, s.Close(false), sheep.ErrIO)
		}

		r.set(func(op vfstest.Op, _ string) error {
			if op == vfstest.OpRead {
				return syscall.EIO
			}
			return nil
		})
		if ids, err := r.NextUnreadable(t.Context()); err != nil || !slices.Contains(ids, id) || !r.Bad(id) {
			t.Errorf("recovery hears of %v, %v; want the bad clone", ids, err)
		}
		committed(r.t)(r.Remove(id, 1))
	})
}

func TestALazyCloneDoesNotHideDamageOfItsSource(t *testing.T) {
	inCloneRig(t, func(t *testing.T, r *cloneRig) {
		id := sheep.DataObject(2, 0)
		r.disk.Corrupt("obj/"+cloneSource.String(), 8192, 1)
		single := sheep.Ref{ID: cloneSource, Policy: sheep.Replicated(1)}
		_, err := r.Write(id, cloneSize, 1, &sheep.Write{Create: true, From: &single, Data: filled(3, 4096)})
		wantError(t, err, sheep.ErrNotSupported)

		r.write(cloneSource, sheep.Write{Off: 196 << 10, Data: filled(2, 4096)}) // the store learns that the disk has room
		r.clone(id)
		wantError(t, r.Read(id, cloneSize, make([]byte, 1), 8192), sheep.ErrIO)
		time.Sleep(time.Second)
		after := reopen(t, r.disk.Crash(nil)) // which resets the clone's checksums
		wantError(t, after.Read(id, cloneSize, make([]byte, 1), 8192), sheep.ErrIO)
		wantError(t, after.Close(false), sheep.ErrIO)
		committed(r.t)(r.Remove(id, 1))
	})
}

func TestACloneDoesNotDependOnASourceThatACrashMakesBadAgain(t *testing.T) {
	inCloneRig(t, func(t *testing.T, r *cloneRig) {
		r.set(badSync(cloneSource.String()))
		c, err := r.Write(cloneSource, cloneSize, 1, &sheep.Write{Data: r.content, Durable: true})
		wantError(t, errors.Join(err, c.Wait(t.Context())), sheep.ErrIO)
		r.set(nil)
		r.write(cloneSource, sheep.Write{Create: true, Data: r.content})
		want := r.clone(sheep.DataObject(2, 0))
		after := reopen(t, r.disk.Crash(nil))
		wantBytes(t, after, sheep.DataObject(2, 0), 0, want)
		wantError(t, after.Close(false), sheep.ErrIO)
	})
}

func TestTheReplayOfACloneUsesTheSpareFilesOfItsDisk(t *testing.T) {
	withShelf(t, "plain", func(t *testing.T, s *shelf) {
		id := s.onA[1]
		committed(t)(s.Remove(id, 0))
		s.restart()
		must(t, errors.Join(s.disks["/a"].SyncAll(0), s.disks["/a"].SyncDir(".spare")))
		committed(t)(s.Write(id, 4096, 3, cloneOf(s.onA[0])))
		s.stop(false)
		var freed atomic.Bool
		s.cfg.OpenDisk = func(path string) (vfs.FS, error) {
			return vfstest.Hooked(s.disks[path], func(op vfstest.Op, name string) error {
				if op == vfstest.OpRemove && strings.Contains(name, "spare") {
					freed.Store(true)
				}
				if op == vfstest.OpWrite && strings.Contains(name, id.String()) && !freed.Load() {
					return syscall.ENOSPC
				}
				return nil
			}), nil
		}
		must(t, s.open())
		wantBytes(t, s.Store, id, 0, filled(3, 4096))
	})
}

func TestACloneKeepsItsSourceOpenWhenTheJournalFails(t *testing.T) {
	f, cfg, id := &fault{}, small, sheep.DataObject(2, 0)
	cfg.MaxOpen, cfg.FS = 2, vfstest.Hooked(vfstest.NewMemory(1<<40), f.call)
	r := &cloneRig{t: t, Store: openStore(t, "", cfg)}
	for i := range uint32(4) {
		r.write(sheep.DataObject(1, i), sheep.Write{Create: true, Data: filled(1, cloneSize)})
	}
	closeStore(t, r.Store, true)
	s := openStore(t, "", cfg)
	f.set(func(op vfstest.Op, _ string) error {
		if op == vfstest.OpRename {
			s.Fail(syscall.EIO)
		}
		return nil
	})
	_, err := s.Write(id, cloneSize, 1, cloneOf(cloneSource))
	wantError(t, err, sheep.ErrNotSupported)
	for i := range uint32(3) { // would evict the source
		wantBytes(t, s, sheep.DataObject(1, i+1), 0, []byte{1})
	}
	wantBytes(t, s, id, 100<<10, []byte{1})
	wantError(t, s.Close(false), sheep.ErrIO)
}
