package vdi_test

import (
	"bytes"
	"context"
	"sync"
	"testing"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/sheeptest"
	"sheepdog/sheep/volume/blockdev"
	"sheepdog/sheep/volume/plans"
	"sheepdog/sheep/volume/vdi"
)

const mib = 1 << 20

// A host lets a Disk drive a Guard.
type host struct {
	*vdi.Guard
	*plans.Operations
}

func (h host) For(*sheep.Caller) blockdev.Host     { return h }
func (host) MapVersion(sheep.VDIID) (uint64, bool) { return 0, true }

func (h host) Reclaim(ctx context.Context, ref sheep.Ref, off uint32) error {
	return h.Guard.Reclaim(ctx, ref, off)
}

func (g *gateway) open(name string) *blockdev.Disk {
	d, err := blockdev.Open(g.w.t.Context(), host{g.guard, g.ops}, name, "", 0, blockdev.Config{})
	g.try(err)
	return d
}

func want(t *testing.T, d *blockdev.Disk, off uint64, want []byte) {
	t.Helper()
	got := make([]byte, len(want))
	if err := d.ReadAt(t.Context(), got, off); err != nil || !bytes.Equal(got, want) {
		t.Errorf("at %d: got %q, %v, want %q", off, got, err, want)
	}
}

// TestWhoMakesAnObjectSecondNeedNotFlush: what a client has created it takes for durable, and
// does not repeat if its sheep dies.
func TestWhoMakesAnObjectSecondNeedNotFlush(t *testing.T) {
	w := newWorld(t, 1)
	g := w.gateways[0]
	v := g.create("test", 16*mib)
	id := sheep.DataObject(v.ID, 0)
	w.hook = func(of sheep.ObjectID, wr *sheep.Write) {
		if of == id && !wr.Create && !wr.Durable {
			t.Error("a creation is answered that is not durable")
		}
	}
	for range 2 {
		g.try(g.guard.Write(t.Context(), sheep.Ref{ID: id}, &sheep.Write{Data: []byte("x"), Create: true, Enter: true}))
	}
}

// TestAnInterruptedCreationShowsNothing leaves an object behind that is not in the map,
// as a gateway does that dies, and makes it anew.
func TestAnInterruptedCreationShowsNothing(t *testing.T) {
	w := newWorld(t, 1)
	g := w.gateways[0]
	v := g.must(g.ops.Create(t.Context(), sheep.Client{}, "test", proto.VDIBody{Size: 8 * mib, BlockShift: 20}))
	w.objects[sheep.DataObject(v.ID, 3)] = object{}
	w.objects[sheep.DataObject(v.ID, 3)].write(bytes.Repeat([]byte("old"), 1000), 0)
	d := g.open("test")
	g.try(d.Zero(t.Context(), 3*mib, 500, blockdev.ZeroOptions{Durable: true}))
	g.try(d.WriteAt(t.Context(), []byte("new"), 3*mib+1000, true))
	want(t, d, 3*mib, append(make([]byte, 1000), "new\x00\x00\x00"...))
	if got := g.slot(v.ID, 3); got != v.ID {
		t.Errorf("the map has %v", got)
	}
	if got := g.readInode(v.ID, proto.MapOffset, 4); !bytes.Equal(got, make([]byte, 4)) {
		t.Error("the map has an object that nobody has made")
	}
}

// TestACachedMapFollowsSplits creates and discards objects concurrently in a tree that
// splits all the time.
func TestACachedMapFollowsSplits(t *testing.T) {
	w := newWorld(t, 1)
	g := w.gateways[0]
	vdi.ShapeTrees(g.guard, 64, 4, 3, 100, 100)
	g.createHyper("test", 1<<30)
	d := g.open("test")
	var wg sync.WaitGroup
	for _, i := range sheeptest.Rand(t).Perm(60) {
		wg.Go(func() {
			off := uint64(i) << 22
			err := d.WriteAt(t.Context(), []byte{1}, off, false)
			if err == nil && i%2 == 0 {
				err = d.Zero(t.Context(), off, 1<<22, blockdev.ZeroOptions{})
			}
			if err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	for _, d := range []*blockdev.Disk{d, g.open("test")} {
		for i := range uint64(60) {
			want(t, d, i<<22, []byte{byte(i % 2)})
		}
	}
	if n := len(w.objectsOf(sheep.KindData)); n != 30 {
		t.Errorf("got %d objects, want 30", n)
	}
}
