package blockdev_test

import (
	"bytes"
	"context"
	"math/rand/v2"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/sheeptest"
	"sheepdog/sheep/volume/blockdev"
)

// openAll opens the head of a name through every gateway.
func (c *cluster) openAll(name string) []*blockdev.Disk {
	c.t.Helper()
	var disks []*blockdev.Disk
	for _, g := range c.gateways {
		d, h := g.open(name)
		h.linger()
		disks = append(disks, d)
	}
	return disks
}

// TestWhoMakesAnObjectSecondChangesIt has the disks of three gateways, and clients that
// keep maps of their own, write different blocks of objects that none of them knows of.
func TestWhoMakesAnObjectSecondChangesIt(t *testing.T) {
	const objects = 20
	for _, shared := range []bool{false, true} {
		w := newCluster(t, 3)
		w.gateways[0].createShift("test", objects*mib, 20)
		content := make([]byte, mib)
		if shared {
			d, _ := w.gateways[0].open("test")
			for i := range uint64(objects) {
				w.gateways[0].try(d.WriteAt(t.Context(), []byte("parent"), i*mib+500000, false))
			}
			w.gateways[0].snapshot(d.VDI(), "s")
			copy(content[500000:], "parent")
		}
		disks := w.openAll("test")
		head := disks[0].VDI()
		parent := head.Parent
		for k := range 6 {
			copy(content[k*4096:], bytes.Repeat([]byte{byte('a' + k)}, 4096))
		}
		for i := range uint64(objects) {
			var wg sync.WaitGroup
			for k := range 6 {
				p, off := bytes.Repeat([]byte{byte('a' + k)}, 4096), uint64(k*4096)
				if k < 3 {
					wg.Go(func() { w.gateways[k].try(disks[k].WriteAt(context.Background(), p, i*mib+off, true)) })
				} else {
					wg.Go(func() { w.gateways[k-3].createNatively(head.ID, parent, uint32(i), p, uint32(off)) })
				}
			}
			wg.Wait()
		}
		for _, d := range disks {
			for i := range uint64(objects) {
				want(t, d, i*mib, content)
			}
		}
	}
}

// createNatively writes to an object as a native client does whose map has that of owner.
func (g *gateway) createNatively(v, owner sheep.VDIID, index uint32, p []byte, off uint32) {
	for range rand.IntN(40) {
		runtime.Gosched()
	}
	w := sheep.Write{Off: off, Data: p, Create: true, Durable: true}
	if owner != 0 {
		w.From = &sheep.Ref{ID: sheep.DataObject(owner, index)}
	}
	g.try(g.local.Write(context.Background(), sheep.Ref{ID: sheep.DataObject(v, index)}, &w))
	g.try(g.setSlot(v, index, v))
}

// TestDisksOfSeveralGatewaysAgainstModel is TestDiskAgainstModel with a disk for each
// worker, at several gateways.
func TestDisksOfSeveralGatewaysAgainstModel(t *testing.T) {
	const workers, steps, shift = 3, 60, 20
	w := newCluster(t, workers)
	g, r := w.gateways[0], sheeptest.Rand(t)
	size := uint64(12)<<shift - 12345
	g.createShift("test", size, shift)
	first := &modelled{want: make([]byte, size)}
	first.d, _ = g.open("test")
	parent(t, first, w, g, r)

	var all []*modelled
	for _, d := range w.openAll("test") {
		all = append(all, &modelled{d: d, want: first.want})
	}
	parts := regions(size, shift, workers)
	var wg sync.WaitGroup
	for k, m := range all {
		mine := rand.New(rand.NewPCG(r.Uint64(), 3))
		wg.Go(func() {
			for i := range steps {
				if err := m.step(t.Context(), mine, parts[k][mine.IntN(len(parts[k]))]); err != nil {
					t.Errorf("disk %d, step %d: %v", k, i, err)
					return
				}
			}
		})
	}
	wg.Wait()
	for _, m := range all {
		m.same(t, w)
	}
}

// TestTheEndOfADiskMayNotBeItsEndAnyMore: a disk ends within an object and is made larger
// through another gateway, where somebody uses the rest of that object.
func TestTheEndOfADiskMayNotBeItsEndAnyMore(t *testing.T) {
	w := newCluster(t, 2)
	w.gateways[0].createShift("test", mib+mib/2, 20)
	disks := w.openAll("test")
	w.gateways[0].try(disks[0].WriteAt(t.Context(), []byte("old"), mib, true))
	w.gateways[1].try(disks[1].Resize(t.Context(), 2*mib))
	w.gateways[1].try(disks[1].WriteAt(t.Context(), []byte("new"), mib+mib/2, true))
	w.gateways[0].try(disks[0].Zero(t.Context(), 0, mib+mib/2, blockdev.ZeroOptions{}))
	content := make([]byte, mib)
	copy(content[mib/2:], "new")
	want(t, disks[1], mib, content)
}

// TestDisksOfTwoGateways moves the ownership back and forth between two gateways with a
// disk each, while a native client discards. Each client sees what the others have done.
func TestDisksOfTwoGateways(t *testing.T) {
	for name, body := range map[string]proto.VDIBody{
		"plain": {Size: 8 * mib},
		"hyper": {Size: 32 * mib, StorePolicy: proto.StoreHyper},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { alternateOwners(t, body) })
		})
	}
}

func alternateOwners(t *testing.T, body proto.VDIBody) {
	w, r := newCluster(t, 2), sheeptest.Rand(t)
	v := w.gateways[0].newVDI("test", body)
	content, disks := make([]byte, body.Size), make([]modelled, 2)
	for i, g := range w.gateways {
		disks[i].d, _ = g.open("test")
		disks[i].want = content
	}
	for step := range 200 {
		switch i := r.IntN(2); r.IntN(10) {
		case 0:
			w.Until("the hand-over", func(ctx context.Context) error {
				time.Sleep(time.Second) // only an idle owner hands over
				if err := disks[i].d.WriteAt(ctx, content[:1], 0, false); err != nil || w.gateways[i].owns(v.ID) {
					return err
				}
				return sheep.ErrNotOwner
			})
		case 1:
			block := r.Uint32N(8)
			discard := remote.Request{Op: proto.OpDiscardObj, Body: proto.ObjectBody{ID: sheep.DataObject(v.ID, block)}.Body()}
			_, _, err := w.gateways[i].admin.Do(t.Context(), discard)
			w.gateways[i].try(err)
			clear(content[block<<v.BlockShift:][:1<<v.BlockShift])
		default:
			if err := disks[i].step(t.Context(), r, region{0, body.Size}); err != nil {
				t.Fatalf("step %d: %v", step, err)
			}
		}
	}
	disks[0].same(t, w)
	disks[1].same(t, w)
}
