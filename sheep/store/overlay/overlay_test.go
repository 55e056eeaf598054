package overlay_test

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/sheep/sheeptest"
	"sheepdog/sheep/store/overlay"
	"sheepdog/sheep/store/vfs"
	"sheepdog/sheep/store/vfs/vfstest"
)

const block, size = 4 << 10, 1 << 20

// A rig is a file with an overlay. It counts the writes below the overlay, and can fail them.
type rig struct {
	*overlay.File
	below  vfs.File
	writes int
	fail   error
}

func newRig(t *testing.T, pool *overlay.Pool) *rig {
	r := new(rig)
	disk := vfstest.Hooked(vfstest.NewMemory(1<<30), func(op vfstest.Op, _ string) error {
		if op != vfstest.OpWrite {
			return nil
		}
		r.writes++
		return r.fail
	})
	var err error
	r.below, err = disk.Open("file", os.O_CREATE)
	must(t, err)
	must(t, r.below.Truncate(size))
	r.File = pool.Wrap(r.below, func(_, _ int64) bool { return true })
	return r
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func filled(b byte) []byte { return bytes.Repeat([]byte{b}, block) }

func wantBytes(t *testing.T, f io.ReaderAt, off int64, want []byte) {
	t.Helper()
	got := bytes.Repeat([]byte{0xee}, len(want))
	if _, err := f.ReadAt(got, off); err != nil || !bytes.Equal(got, want) {
		t.Fatalf("%d bytes at %d differ; error %v", len(want), off, err)
	}
}

func TestRandomCallsMatchAModel(t *testing.T) {
	seed := sheeptest.Seed(t)
	rng := rand.New(rand.NewPCG(seed, 0))
	f, model := newRig(t, overlay.NewPool(size/2)), make([]byte, size)
	for step := range 20_000 {
		off, n := rng.Int64N(size-10*block), block+rng.Int64N(9*block)
		if rng.IntN(8) > 0 {
			off, n = off&^(block-1), n&^(block-1)
		}
		switch p, op := model[off:off+n], rng.IntN(500); {
		case op == 0:
			must(t, f.DataSync())
			wantBytes(t, f.below, 0, model)
		case op < 10:
			clear(p)
			must(t, f.Punch(off, n))
		case op < 250:
			copy(p, bytes.Repeat([]byte{byte(step), byte(step >> 8), 1}, len(p)/3+1))
			must(t, vfs.WritePieces(f, p, off))
		default:
			wantBytes(t, f, off, p)
		}
	}
}

func TestNeighboursAndRepeatsShareOneWrite(t *testing.T) {
	f := newRig(t, overlay.NewPool(size))
	for _, index := range []int64{3, 1, 9, 2, 1, 3} {
		must(t, vfs.WritePieces(f, filled(1), index*block))
	}
	if must(t, f.Sync()); f.writes != 2 {
		t.Errorf("%d writes, want 2", f.writes)
	}
}

func TestBlocksOutliveAFullDisk(t *testing.T) {
	f := newRig(t, overlay.NewPool(size))
	f.fail = syscall.ENOSPC
	must(t, vfs.WritePieces(f, filled(1), 0))
	if err := f.Sync(); !errors.Is(err, vfs.ErrOvercommitted) {
		t.Errorf("got %v, want %v", err, vfs.ErrOvercommitted)
	}
	wantBytes(t, f, 0, filled(1))
	f.fail = nil
	must(t, f.Sync())
	wantBytes(t, f.below, 0, filled(1))
}

func TestAPauseEmptiesThePool(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pool := overlay.NewPool(size)
		go pool.Run(t.Context().Done())
		f := newRig(t, pool)
		for round := range byte(2) { // the second one needs new memory
			closed := newRig(t, pool)
			must(t, errors.Join(vfs.WritePieces(f, filled(round+1), 0), vfs.WritePieces(closed, filled(9), 0), closed.Close()))
			wantBytes(t, f.below, 0, filled(round))
			time.Sleep(time.Minute)
			wantBytes(t, f.below, 0, filled(round+1))
			if held := pool.Held(); held != 0 {
				t.Errorf("the pool holds %d bytes", held)
			}
		}
	})
}
