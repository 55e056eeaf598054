package cache_test

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sync/errgroup"

	"sheepdog/cache"
	"sheepdog/sheep"
	"sheepdog/sheep/sheeptest"
	"sheepdog/sheep/store/vfs"
	"sheepdog/sheep/store/vfs/vfstest"
	"sheepdog/tests/lib/tier"
)

const (
	vdi        sheep.VDIID = 0x7c2b25
	objectSize             = 1 << 20
	block                  = 4096
)

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantError(t *testing.T, what string, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("%s: got %v, want %v", what, got, want)
	}
}

// A rig is one cache over objects in memory. It is also the cache's Cluster: one that lets
// every open ticket resume.
type rig struct {
	*cache.Cache
	t    *testing.T
	cfg  cache.Config
	next *sheeptest.Memory
	disk *vfstest.Memory
	stop func()

	// hook sees each call of the disk ("disk write"), the next link ("next flush") and the
	// cluster log ("log close"), and may fail it.
	hook atomic.Pointer[func(op string) error]

	ticket atomic.Uint64 // the open one
	lost   atomic.Bool   // a client would hear of a write loss
}

func newRig(t *testing.T, size int64, objects int) *rig {
	r := &rig{t: t, cfg: cache.Config{Size: size, Boot: "1"}, next: sheeptest.NewMemory(), disk: vfstest.NewMemory(1 << 40)}
	for i := range objects {
		check(t, r.next.Write(t.Context(), ref(i), &sheep.Write{Create: true}))
	}
	r.next.Fail = func(op string, _ sheep.ObjectID) error { return r.call("next " + op) }
	r.start(r.disk)
	return r
}

// withRig runs test in simulated time, with a cache of 4 MiB over 16 objects.
func withRig(t *testing.T, test func(*testing.T, *rig)) {
	synctest.Test(t, func(t *testing.T) { test(t, newRig(t, 4<<20, 16)) })
}

func (r *rig) start(fs vfs.FS) {
	r.hook.Store(nil)
	c, err := cache.Open(slowAnswers{r.next, r}, r, vfstest.Hooked(fs, func(op vfstest.Op, _ string) error { return r.call("disk " + string(op)) }), r.cfg)
	check(r.t, err)
	ctx, cancel := context.WithCancel(r.t.Context())
	var running sync.WaitGroup
	running.Go(func() { c.Run(ctx) })
	r.Cache, r.stop = c, sync.OnceFunc(func() { cancel(); running.Wait(); c.Close() })
	r.t.Cleanup(r.stop)
	for range c.Unfinished() {
		c.Resume(ctx, ref(0))
	}
}

// slowAnswers calls the hook also when the next link has read ("answer").
type slowAnswers struct {
	*sheeptest.Memory
	rig *rig
}

func (slowAnswers) Announce(context.Context, sheep.VDIID, sheep.Generation) error { return nil }

func (s slowAnswers) Read(ctx context.Context, ref sheep.Ref, p []byte, off uint32) error {
	return cmp.Or(s.Memory.Read(ctx, ref, p, off), s.rig.call("answer"))
}

// kill ends the cache without another step.
func (r *rig) kill() {
	r.failing("", sheep.ErrKilled)
	r.stop()
	r.lost.Store(r.lost.Load() || r.ticket.Load() != 0)
}

func (r *rig) on(hook func(op string) error) { r.hook.Store(&hook) }

// failing makes the calls with the prefix return err, which may be nil, and counts them.
func (r *rig) failing(prefix string, err error) *atomic.Int64 {
	var calls atomic.Int64
	r.on(func(op string) error {
		if !strings.HasPrefix(op, prefix) {
			return nil
		}
		calls.Add(1)
		return err
	})
	return &calls
}

func (r *rig) call(op string) error {
	if hook := r.hook.Load(); hook != nil {
		return (*hook)(op)
	}
	return nil
}

func (r *rig) OpenTicket(_ context.Context, _ sheep.VDIID, t sheep.Ticket, _ sheep.Generation) error {
	err := r.call("log open")
	if err == nil {
		r.ticket.Store(uint64(t))
	}
	return err
}

func (r *rig) CloseTicket(_ context.Context, _ sheep.VDIID, t sheep.Ticket, recovered bool) error {
	err := r.call("log close")
	if err == nil && r.ticket.CompareAndSwap(uint64(t), 0) && recovered {
		r.lost.Store(false)
	}
	return err
}

func (r *rig) ResumeTicket(_ context.Context, _ sheep.VDIID, t sheep.Ticket) (sheep.Generation, error) {
	if r.ticket.Load() != uint64(t) {
		return 0, sheep.ErrStaleOwner
	}
	return 1, nil
}

func (r *rig) ReportLoss(context.Context, sheep.VDIID) error {
	r.lost.Store(true)
	return r.call("log loss")
}

func ref(object int) sheep.Ref {
	return sheep.Ref{ID: sheep.DataObject(vdi, uint32(object)), Size: objectSize, Cache: true}
}

func at(n int) (sheep.Ref, uint32) {
	return ref(n * block / objectSize), uint32(n * block % objectSize)
}

// write fills block n of the VDI with b.
func (r *rig) write(n int, b byte) {
	r.t.Helper()
	ref, off := at(n)
	check(r.t, r.Write(r.t.Context(), ref, &sheep.Write{Off: off, Data: bytes.Repeat([]byte{b}, block)}))
}

// want fails the test unless o has b in block n.
func (r *rig) want(o sheep.Objects, n int, b byte) {
	r.t.Helper()
	ref, off := at(n)
	p := make([]byte, block)
	if err := o.Read(r.t.Context(), ref, p, off); err != nil || bytes.Count(p, []byte{b}) != block {
		r.t.Fatalf("block %d of %T: got %d, %v; want %d", n, o, p[0], err, b)
	}
}

func (r *rig) flush() error { return r.Flush(r.t.Context(), vdi) }

// mixed lets three of four requests use the cache.
type mixed struct{ *cache.Cache }

func (m mixed) Read(ctx context.Context, ref sheep.Ref, p []byte, off uint32) error {
	ref.Cache = rand.N(4) > 0
	return m.Cache.Read(ctx, ref, p, off)
}

func (m mixed) Write(ctx context.Context, ref sheep.Ref, w *sheep.Write) error {
	ref.Cache = rand.N(4) > 0
	return m.Cache.Write(ctx, ref, w)
}

func TestCacheIsALink(t *testing.T) {
	for _, size := range []int64{cache.MinSize, 64 << 20} {
		sheeptest.Objects(t, func(t *testing.T) sheep.Objects { return mixed{newRig(t, size, 0).Cache} })
	}
}

func TestDirectIOOnARealDisk(t *testing.T) {
	r, dir := newRig(t, 4<<20, 1), t.TempDir()
	restart := func() {
		r.kill()
		fs, err := vfs.OS(dir)
		check(t, err)
		r.start(fs)
	}
	f, err := os.OpenFile(filepath.Join(dir, "foreign"), os.O_CREATE|os.O_RDWR|syscall.O_DIRECT, 0o600)
	if err != nil {
		tier.Skip(t, tier.Machine, "the temporary directory has no direct I/O: %v", err)
	}
	f.Close()
	r.cfg.DirectIO = true
	restart()
	for n := range 3 {
		r.write(n, 1)
		r.want(r, n, 1)
	}
	if got := r.Report(); got.Failure != "" || got.Hits != 3 {
		t.Errorf("got %+v, want three hits", got)
	}
	restart()
	r.want(r.next, 2, 1)
	_, err = os.Stat(f.Name())
	check(t, err)
}

func TestAFlushMergesAdjacentWrites(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		writes := r.failing("next write", nil)
		for _, n := range append(rand.Perm(100), 7, 200) {
			r.write(n, 1)
		}
		if got := r.Report().Dirty; got != 101*block || writes.Load() != 0 {
			t.Errorf("before the flush: %d dirty bytes, %d writes below", got, writes.Load())
		}
		check(t, r.flush())
		if writes.Load() != 2 || r.next.Flushes(vdi) != 1 {
			t.Errorf("got %d writes and %d flushes, want 2 and 1", writes.Load(), r.next.Flushes(vdi))
		}
		r.want(r.next, 99, 1)
	})
}

func TestAFailedPushKeepsTheDataDirty(t *testing.T) {
	for _, step := range []string{"next write", "next flush"} {
		withRig(t, func(t *testing.T, r *rig) {
			r.write(0, 1)
			r.failing(step, sheep.ErrNoSpace)
			wantError(t, "flush", r.flush(), sheep.ErrNoSpace)
			wantError(t, "write-through", r.Write(t.Context(), ref(0), &sheep.Write{Data: []byte{2}, Durable: true}), sheep.ErrNoSpace)
			r.Purge()
			if got := r.Report(); got.Dirty != block || got.VDIs[0].PushError == "" {
				t.Errorf("after a failed %s: %+v", step, got)
			}
			r.hook.Store(nil)
			check(t, r.flush())
			r.want(r.next, 0, 1)
		})
	}
}

func TestAPushIsRepeatedIfItsHoldersHaveDied(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		r.write(0, 1)
		r.failing("next flush", &sheep.LostWritesError{Forget: func() {
			r.hook.Store(nil)
			_ = r.next.Write(t.Context(), ref(0), &sheep.Write{Zero: block})
		}})
		check(t, r.flush())
		r.want(r.next, 0, 1)
		if !r.lost.Load() {
			t.Error("the cluster log has not heard of the loss")
		}
	})
}

func TestWritesGoOnDuringAFlushThatItsClientGivesUp(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		r.write(0, 1)
		r.on(func(op string) error {
			if op == "next write" {
				r.hook.Store(nil)
				time.Sleep(time.Minute)
			}
			return nil
		})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		wantError(t, "flush", r.Flush(ctx, vdi), context.DeadlineExceeded)
		r.write(0, 2)
		r.want(r.next, 0, 0)
		check(t, r.flush())
		time.Sleep(time.Minute)
		r.want(r.next, 0, 2)
	})
}

func TestTheBackgroundPushesOldDataAndThenRests(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		r.write(0, 1)
		time.Sleep(5 * time.Second)
		r.want(r.next, 0, 1)
		time.Sleep(10 * time.Second)
		calls := r.failing("", nil)
		time.Sleep(time.Minute)
		if r.ticket.Load() != 0 || calls.Load() != 0 {
			t.Errorf("idle: ticket %x and %d calls, want none", r.ticket.Load(), calls.Load())
		}
	})
}

// The cache's disk is set back to a copy, as by the restore of a backup. The client has never
// paused in between.
func TestAnOldCopyOfTheCacheOverwritesNothing(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		r.write(0, 1)
		backup := r.disk.Kill()
		for range 40 {
			r.write(0, 2)
			check(t, r.flush())
			time.Sleep(time.Second)
		}
		r.kill()
		r.start(backup)
		r.want(r.next, 0, 2)
	})
}

func TestTheCacheKeepsItsSizeAndItsDirtyMark(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		for n := range 3000 {
			r.write(n, byte(n))
			r.want(r, n/3, byte(n/3))
			synctest.Wait()
			used, err := r.disk.Used(".")
			if dirty := r.Report().Dirty; err != nil || used > 4<<20 || dirty > 1<<20 {
				t.Fatalf("after %d writes: %d bytes on the disk (%v), %d dirty", n, used, err, dirty)
			}
		}
	})
}

func TestAScanReadsAheadAndDisplacesNoHotData(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		read := func(from, to, step int) int64 {
			pulls := r.failing("next read", nil)
			for n := from; n < to; n += step {
				r.want(r, n, 0)
			}
			return pulls.Load()
		}
		read(0, 256, 2)
		read(0, 256, 2)
		if pulls := read(256, 4096, 1); pulls > 15*8 {
			t.Errorf("the scan of 15 objects took %d pulls", pulls)
		}
		if pulls := read(0, 256, 2); pulls != 0 {
			t.Errorf("the scan has displaced %d hot blocks", pulls)
		}
	})
}

// The gateway's range lock does not cover the bytes that a read pulls ahead.
func TestAnOutdatedReadAheadIsNotKept(t *testing.T) {
	for name, change := range map[string]func(*rig){
		"a write passes through": func(r *rig) {
			check(r.t, r.Write(r.t.Context(), ref(0), &sheep.Write{Off: 2 * block, Data: bytes.Repeat([]byte{1}, block), Durable: true}))
		},
		"a write is pushed and evicted": func(r *rig) {
			r.write(2, 1)
			for n := range 2000 {
				r.write(256+n, 1)
				synctest.Wait()
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			withRig(t, func(_ *testing.T, r *rig) {
				r.want(r, 0, 0)
				r.on(func(op string) error {
					if op == "answer" {
						r.hook.Store(nil)
						change(r)
					}
					return nil
				})
				r.want(r, 1, 0)
				r.want(r, 2, 1)
			})
		})
	}
}

// Each goroutine owns every eighth block, so its read-ahead covers the others' writes.
func TestConcurrentRequestsSeeTheirOwnWrites(t *testing.T) {
	r := newRig(t, cache.MinSize, 1)
	r.on(func(string) error { runtime.Gosched(); return nil })
	var g errgroup.Group
	for worker := range 8 {
		g.Go(func() (err error) {
			var model [4]byte
			c, p := mixed{r.Cache}, make([]byte, block/2)
			for i := 0; i < 2000 && err == nil; i++ {
				n := rand.N(len(model))
				ref, off := at(8*n + worker)
				for _, off := range []uint32{off, off + block/2} {
					if err := c.Read(t.Context(), ref, p, off); err != nil || p[0] != model[n] {
						return fmt.Errorf("at %d: got %d, %v; want %d", off, p[0], err, model[n])
					}
				}
				model[n]++
				err = c.Write(t.Context(), ref, &sheep.Write{Off: off, Data: bytes.Repeat(model[n:n+1], block)})
				if i%50 == 0 {
					err = errors.Join(err, r.Drain(t.Context(), vdi))
					r.Purge()
				}
			}
			return err
		})
	}
	check(t, g.Wait())
}

func TestAFullOrBrokenDiskTurnsTheCacheOff(t *testing.T) {
	for op, errno := range map[string]error{"disk write": syscall.ENOSPC, "disk datasync": syscall.EIO, "disk open": syscall.EMFILE} {
		withRig(t, func(t *testing.T, r *rig) {
			r.write(0, 1)
			r.failing(op, errno)
			r.write(1, 1)
			check(t, r.flush())
			r.write(1, 2)
			r.want(r.next, 0, 1)
			r.want(r.next, 1, 2)
			if got := r.Report(); got.Failure == "" || r.lost.Load() || r.ticket.Load() != 0 {
				t.Errorf("%s: got %+v, loss %t, ticket %x", op, got, r.lost.Load(), r.ticket.Load())
			}
			r.hook.Store(nil)
			r.Purge()
			r.write(1, 3)
			r.want(r.next, 1, 2)
		})
	}
}

// corrupt flips a bit in the data of the first write.
func (r *rig) corrupt() {
	names, err := r.disk.List(".")
	check(r.t, err)
	for _, name := range names {
		if strings.HasSuffix(name, ".writes") {
			r.disk.Corrupt(name, 100, 1)
		}
	}
}

func TestDamagedBytesAreNeverReturnedOrPushed(t *testing.T) {
	for name, test := range map[string]func(*testing.T, *rig){
		"clean bytes come from the cluster": func(t *testing.T, r *rig) {
			check(t, r.flush())
			r.corrupt()
			r.want(r, 0, 1)
		},
		"dirty bytes fail the flush": func(t *testing.T, r *rig) {
			r.corrupt()
			wantError(t, "flush", r.flush(), sheep.ErrIO)
			r.wantLoss()
		},
		"the background reports the loss": func(_ *testing.T, r *rig) {
			r.failing("disk read", syscall.EIO)
			time.Sleep(time.Minute)
			r.wantLoss()
		},
		"a replay does not withdraw the loss": func(_ *testing.T, r *rig) {
			r.kill()
			r.corrupt()
			r.start(r.disk)
			r.wantLoss()
		},
	} {
		t.Run(name, func(t *testing.T) {
			withRig(t, func(t *testing.T, r *rig) {
				r.write(0, 1)
				test(t, r)
			})
		})
	}
}

func (r *rig) wantLoss() {
	r.t.Helper()
	r.want(r, 0, 0)
	if !r.lost.Load() {
		r.t.Error("the cluster log has not heard of the loss")
	}
}
