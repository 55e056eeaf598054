package blockdev_test

import (
	"context"
	"errors"
	"runtime"
	"sync/atomic"
	"testing"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/blockdev"
)

// largest is the size of the largest disk that is no hyper volume: 4 TiB.
const largest = proto.MaxMapEntries << 22

// TestAWholeDiskIsDiscardedInFewSteps does so where another gateway owns the disk and has
// to be asked about each hole.
func TestAWholeDiskIsDiscardedInFewSteps(t *testing.T) {
	w := newCluster(t, 1)
	g := w.gateways[0]
	g.createShift("test", largest, 22)
	d, h := g.open("test")
	for _, off := range []uint64{0, 1 << 40, 3<<40 + 1, largest - 1} {
		g.try(d.WriteAt(t.Context(), []byte{1}, off, false))
	}
	h.uncached.Store(true)
	var requests atomic.Int64
	h.hook = func(r request) {
		if r.w != nil && !r.done {
			requests.Add(1)
		}
	}
	g.try(d.Zero(t.Context(), 0, largest, blockdev.ZeroOptions{}))
	if n := requests.Load(); n > 256 {
		t.Errorf("%d writes discard 4 objects of 4 TiB", n)
	}
	if n := w.dataObjects(); n != 0 {
		t.Errorf("%d objects are left", n)
	}
}

// TestLongRequestsEndBetweenTwoSteps has the client of a request go while the first step
// is under way, and looks that this is finished and no other begun.
func TestLongRequestsEndBetweenTwoSteps(t *testing.T) {
	for name, long := range map[string]func(ctx context.Context, d *blockdev.Disk) error{
		"discard": func(ctx context.Context, d *blockdev.Disk) error {
			return d.Zero(ctx, 0, largest, blockdev.ZeroOptions{})
		},
		"allocation": func(ctx context.Context, d *blockdev.Disk) error {
			return d.Zero(ctx, 0, largest, blockdev.ZeroOptions{KeepAllocated: true})
		},
		"extents": func(ctx context.Context, d *blockdev.Disk) error {
			return d.Extents(ctx, 0, largest, func(uint64, blockdev.Extent) bool { return true })
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newCluster(t, 1)
			g := w.gateways[0]
			g.createShift("test", largest, 22)
			h := g.host()
			d, err := blockdev.Open(t.Context(), h, "test", "", 0, blockdev.Config{Parallel: 1})
			g.try(err)
			for i := range uint64(200) {
				g.try(d.WriteAt(t.Context(), []byte{1}, i*8<<20, false))
			}
			gone := errors.New("gone")
			client, leave := context.WithCancelCause(t.Context())
			h.uncached.Store(true) // the map is read each time
			var begun, done atomic.Int64
			h.hook = func(r request) {
				if leave(gone); r.done {
					done.Add(1)
				} else {
					begun.Add(1)
				}
			}
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			if err := long(t.Context(), d.For(&sheep.Caller{Present: client})); !errors.Is(err, gone) {
				t.Errorf("it ends with %v", err)
			}
			runtime.ReadMemStats(&after)
			if n := after.TotalAlloc - before.TotalAlloc; n > 8*mib {
				t.Errorf("%d bytes allocated", n)
			}
			h.hook = nil
			if begun.Load() != done.Load() || begun.Load() > 4 {
				t.Errorf("%d requests begun, %d finished", begun.Load(), done.Load())
			}
		})
	}
}
