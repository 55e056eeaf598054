package blockdev_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"

	"sheepdog/sheep"
	"sheepdog/sheep/sheeptest"
	"sheepdog/sheep/volume/blockdev"
)

// A distantHost is what a client has that is no sheep: nobody tells it of maps.
type distantHost struct{ blockdev.Host }

func (d distantHost) MapVersion(sheep.VDIID) (uint64, bool) { return 0, true }

func (d distantHost) WatchMap(sheep.VDIID, func(uint32, []sheep.VDIID)) (stop func()) {
	return func() {}
}

// TestHyperDiskAgainstModel has several workers do random things to a hyper volume,
// whose tree is split often, and compares it with a copy in memory.
func TestHyperDiskAgainstModel(t *testing.T) {
	const workers, steps = 4, 40
	for _, test := range []struct {
		name string
		with func(*diskHost, *rand.Rand) blockdev.Host
	}{
		{"with the map in memory", nil},
		{"without the map in memory", func(h *diskHost, _ *rand.Rand) blockdev.Host { h.uncached.Store(true); return h }},
		{"with a map that may not be kept for long", func(h *diskHost, _ *rand.Rand) blockdev.Host { h.flip.Store(true); return h }},
		{"far from the sheep", func(h *diskHost, _ *rand.Rand) blockdev.Host { return distantHost{h} }},
		{"with requests that fail", func(h *diskHost, r *rand.Rand) blockdev.Host { h.fault = faults(r); return h }},
		{"far from the sheep, with requests that fail", func(h *diskHost, r *rand.Rand) blockdev.Host {
			h.fault = faults(r)
			return distantHost{h}
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			w := newCluster(t, 2)
			g := w.gateways[0]
			const size = 12<<22 - 12345
			g.createHyper("test", size)
			r := sheeptest.Rand(t)
			h := g.host()
			var host blockdev.Host = h
			if test.with != nil {
				host = test.with(h, r)
			}
			m := &modelled{want: make([]byte, size)}
			var err error
			for {
				if m.d, err = blockdev.Open(t.Context(), host, "test", "", 0, blockdev.Config{}); err == nil {
					break
				}
				if !isCrash(err) {
					t.Fatal(err)
				}
			}
			h.linger()
			work(t, m, r, workers, steps, regions(size, 22, workers))
			h.fault, h.hook = nil, nil
			m.same(t, w)
			if err := m.d.Zero(t.Context(), 0, size, blockdev.ZeroOptions{}); err != nil {
				t.Fatal(err)
			}
			clear(m.want)
			m.same(t, w)
			if n := w.dataObjectsOf(m.d.VDI().ID); n != 0 {
				t.Errorf("%d objects are left of an empty disk", n)
			}
		})
	}
}

func isCrash(err error) bool { return errors.Is(err, errCrash) }

// faults fails some requests, before or after they were done.
func faults(r *rand.Rand) func() (before, after error) {
	var mu sync.Mutex
	random := rand.New(rand.NewPCG(r.Uint64(), 2))
	return func() (before, after error) {
		mu.Lock()
		defer mu.Unlock()
		switch random.IntN(30) {
		case 0:
			return errCrash, nil
		case 1:
			return nil, errCrash
		}
		return nil, nil
	}
}

// TestLargestHyperDisk uses both ends of 16 PiB, and asks for all of its extents.
func TestLargestHyperDisk(t *testing.T) {
	w := newCluster(t, 1)
	g := w.gateways[0]
	const size = 1 << 54
	g.createHyper("test", 1<<50)
	d, h := g.open("test")
	g.try(d.Resize(t.Context(), size))
	if err := d.Resize(t.Context(), size+1); err == nil {
		t.Error("it became larger than 16 PiB")
	}
	for _, off := range []uint64{0, 5 << 40, 5<<40 + 4*mib, size - 1} {
		g.try(d.WriteAt(t.Context(), []byte{byte(off>>22) | 1}, off, false))
	}
	for _, off := range []uint64{0, 5 << 40, 5<<40 + 4*mib, size - 1} {
		want(t, d, off, []byte{byte(off>>22) | 1})
	}
	want(t, d, size-5000, make([]byte, 4999))
	h.reads.Store(0)
	if got, want := extents(t, d, 0, size), fmt.Sprintf("data %d, hole %d, data %d, hole %d, data %d",
		4*mib, 5<<40-4*mib, 8*mib, size-5<<40-12*mib, 4*mib); got != want {
		t.Errorf("extents %s, want %s", got, want)
	}
	if got, want := extents(t, d, 1<<40+1, 1<<50), fmt.Sprintf("hole %d, data %d, hole %d", 4<<40-1, 8*mib, uint64(1<<50)-4<<40+1-8*mib); got != want {
		t.Errorf("extents %s, want %s", got, want)
	}
	g.try(d.Zero(t.Context(), 4*mib, size-4*mib, blockdev.ZeroOptions{}))
	if got, want := extents(t, d, 0, size), fmt.Sprintf("data %d, hole %d", 4*mib, size-4*mib); got != want {
		t.Errorf("after a discard extents are %s, want %s", got, want)
	}
	if n := h.reads.Load(); n > 100 {
		t.Errorf("%d reads to look at a few objects", n)
	}
	if n := w.dataObjects(); n != 1 {
		t.Errorf("%d objects are left, want 1", n)
	}
}
