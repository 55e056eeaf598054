package vdi_test

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"

	"sheepdog/sheep"
	"sheepdog/sheep/base/placement"
	"sheepdog/sheep/rpc/order"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/vdi"
)

func (g *gateway) do(o order.Order) (sheep.VDI, error) { return g.ops.Do(context.Background(), o) }

func label(of order.Ref, set sheep.Labels) order.Order {
	return order.Order{Label: &order.Label{Of: of, Set: set}}
}

func rename(from, to string) order.Order {
	return order.Order{Rename: &order.Rename{From: from, To: to}}
}

func group(tag string, names ...string) order.Order {
	return order.Order{Snapshot: &order.Snapshot{Names: names, Tag: tag, Labels: "by=test"}}
}

func (g *gateway) find(name, tag string) sheep.VDI {
	g.w.t.Helper()
	return g.must(g.ops.Lookup(context.Background(), name, tag, 0))
}

func (g *gateway) attr(name, key, value string, flags proto.Flags) error {
	a := proto.Attr{AttrHeader: proto.AttrHeader{Name: proto.Label(name), Key: proto.Label(key)}, Value: []byte(value)}
	_, err := g.ops.Attr(context.Background(), a.Append(nil), flags)
	return err
}

// small is a world with a labelled volume that has an attribute, a snapshot with a VM state, and a clone.
func small(t *testing.T) *world {
	w := newWorld(t, 2)
	g := w.gateways[0]
	a := g.must(g.do(order.Order{Create: &order.Create{Name: "test", Size: 64 << 20, Labels: "app=db"}}))
	g.try(errors.Join(g.store(a.ID, 0, 1), g.store(a.ID, 1, 2), g.attr("test", "k", "v", proto.FlagAttrCreate)))
	g.try(g.guard.Write(t.Context(), sheep.Ref{ID: sheep.VMStateObject(a.ID, 0)}, &sheep.Write{Data: []byte("vm"), Create: true}))
	h := g.header(a.ID)
	h.VMStateSize = 100
	g.try(g.writeInode(a.ID, 0, h.Append(nil)))
	b := g.snapshot(a, "one")
	g.try(errors.Join(g.store(b.ID, 1, 3), g.store(g.cloneOf("clone", a.ID).ID, 0, 4)))
	return w
}

func orders() map[string]order.Order {
	return map[string]order.Order{
		"create":           {Create: &order.Create{Name: "new", Size: 1 << 20, Labels: "a=1"}},
		"clone a snapshot": {Create: &order.Create{Name: "new", From: order.Ref{Name: "test", Tag: "one"}, Policy: sheep.Replicated(3), Labels: "a=1"}},
		"clone a volume":   {Create: &order.Create{Name: "new", From: order.Ref{Name: "test"}, Size: 1 << 30}},
		"group":            group("all", "test", "clone"),
		"label":            label(order.Ref{Name: "test", Tag: "one"}, "app=web,b=2"),
		"rename":           rename("test", "new"),
	}
}

func TestOrdersSurviveCrashes(t *testing.T) {
	base := small(t)
	for name, o := range orders() {
		t.Run(name, func(t *testing.T) {
			crashAtEachRequest(t, base, func(w *world) error {
				_, err := w.gateways[0].do(o)
				return err
			}, 19)
		})
	}
}

func TestAGroupTakesAnotherContentOnlyOnce(t *testing.T) {
	base := small(t)
	g := base.gateways[0]
	one, o := g.find("test", "one"), group("before", "clone")
	o.Snapshot.Heads = []sheep.VDIID{g.find("clone", "").ID}
	o.Snapshot.Then = []order.Content{{Name: "test", VDI: one.ID, Size: 64 << 20}}
	crashAtEachRequest(t, base, func(w *world) error {
		_, err := w.gateways[0].do(o)
		return err
	}, 19)
	if before := g.must(g.do(o)); before.ID != o.Snapshot.Heads[0] || g.find("clone", "").Parent != one.ID {
		t.Errorf("got the snapshot %+v and the volume %+v", before, g.find("clone", ""))
	}
	o.Snapshot.Tag = "late"
	if _, err := g.do(o); !errors.Is(err, sheep.ErrReadOnly) {
		t.Errorf("an order for a former head: got %v", err)
	}
}

func TestARepeatedOrderChangesNothing(t *testing.T) {
	for name, o := range orders() {
		w := small(t)
		first := w.gateways[0].must(w.gateways[0].do(o))
		want := w.clone(t)
		if again, err := w.gateways[1].do(o); err != nil || again != first || w.same(want) != "" {
			t.Errorf("%s: %+v, then %+v, %v; changed: %s", name, first, again, err, w.same(want))
		}
	}
}

func TestARefusedOrderChangesNothing(t *testing.T) {
	base := small(t)
	g := base.gateways[0]
	g.must(g.do(group("t", "test")))
	g.must(g.do(group("t", "clone")))
	var full sheep.Labels
	for key := 'a'; key < 'l'; key++ {
		full, _ = full.With(sheep.Labels(string(key) + "=" + strings.Repeat("v", sheep.MaxLabelValue)))
	}
	g.must(g.do(label(order.Ref{Name: "clone"}, full)))
	base.locks[g.find("clone", "t").ID] = sheep.Lock{State: sheep.Exclusive}
	for name, c := range map[string]struct {
		order.Order
		want error
	}{
		"another size":       {order.Order{Create: &order.Create{Name: "test", Size: 1 << 20, Labels: "app=db"}}, sheep.ErrVDIExists},
		"a smaller clone":    {order.Order{Create: &order.Create{Name: "new", From: order.Ref{Name: "test"}, Size: 1 << 20}}, sheep.ErrInvalid},
		"a missing member":   {group("new", "test", "none"), sheep.ErrNoVDI},
		"a tag of one":       {group("one", "clone", "test"), sheep.ErrVDIExists},
		"tags of two orders": {group("t", "clone", "test"), sheep.ErrVDIExists},
		"too many labels":    {label(order.Ref{Name: "clone"}, sheep.Labels("z="+strings.Repeat("v", 250))), sheep.ErrInvalid},
		"a name in use":      {rename("test", "clone"), sheep.ErrVDIExists},
		"no such rename":     {rename("none", "clone"), sheep.ErrNoVDI},
		"a locked snapshot":  {rename("clone", "new"), sheep.ErrVDILocked},
	} {
		w := base.clone(t)
		if _, err := w.gateways[0].do(c.Order); !errors.Is(err, c.want) || w.same(base) != "" {
			t.Errorf("%s: %v, want %v; changed: %s", name, err, c.want, w.same(base))
		}
	}
}

func TestLabelsFollowTheirVolume(t *testing.T) {
	w := small(t)
	g := w.gateways[0]
	stale := g.header(g.find("test", "").ID)
	g.must(g.do(label(order.Ref{Name: "test"}, "tier=gold")))
	g.try(g.writeInode(stale.VDI, 0, stale.Append(nil))) // as QEMU does
	g.must(g.do(group("two", "test")))
	g.must(g.ops.Snapshot(t.Context(), "test", "", proto.VDIBody{Size: 64 << 20, Base: g.find("test", "one").ID}))
	g.must(g.do(rename("test", "new")))
	for range 2 {
		for ref, want := range map[[2]string]sheep.Labels{
			{"new", ""}: "app=db,tier=gold", {"new", "one"}: "app=db", {"new", "two"}: "app=db,by=test,tier=gold", {"clone", ""}: "",
		} {
			if got := g.find(ref[0], ref[1]).Labels; got != want {
				t.Errorf("%q has %q, want %q", ref, got, want)
			}
		}
		clear(w.table)
		w.announce()
	}
}

// findAsC searches as C's sheep does: from the end of the used numbers that follow the hash of the name.
func (g *gateway) findAsC(name, tag string) sheep.VDIID {
	left := placement.HashName(name)
	right := left
	for g.w.table[right].ID != 0 {
		right++
	}
	for id := right - 1; id >= left; id-- {
		if h := g.header(id); h.Name == name && h.Tag == tag && h.Snapshot() == (tag != "") {
			return h.VDI
		}
	}
	return 0
}

func TestARenamedVolumeKeepsEverything(t *testing.T) {
	w := small(t)
	g := w.gateways[0]
	g.try(g.attr("test", "gone", "v", proto.FlagAttrCreate))
	old := map[string]proto.InodeHeader{"": g.header(g.find("test", "").ID), "one": g.header(g.find("test", "one").ID)}
	data := w.objectsOf(sheep.KindData)
	g.must(g.do(rename("test", "between")))
	g.try(g.attr("between", "gone", "", proto.FlagAttrDelete))
	g.must(g.do(rename("between", "test")))
	g.must(g.do(rename("test", "new")))
	for tag, was := range old {
		id := g.findAsC("new", tag)
		h := g.header(id)
		if id != g.find("new", tag).ID || h.Disk() != was.Disk() || h.SnapID != was.SnapID || h.SnapTime != was.SnapTime || h.Size != was.Size {
			t.Errorf("tag %q: C finds %v with snapshot id %d, time %x", tag, id, h.SnapID, h.SnapTime)
		}
		if g.slot(id, 0) != old["one"].VDI || g.slot(id, 1) != was.VDI {
			t.Errorf("tag %q has the objects of %v and %v", tag, g.slot(id, 0), g.slot(id, 1))
		}
	}
	if got := w.objectsOf(sheep.KindVMState); !slices.Equal(got, []sheep.ObjectID{sheep.VMStateObject(g.find("new", "one").ID, 0)}) {
		t.Errorf("VM states: %v", got)
	}
	if kept, gone := g.attr("new", "k", "", 0), g.attr("new", "gone", "", 0); kept != nil || !errors.Is(gone, sheep.ErrNoObject) {
		t.Errorf("an attribute: %v; a deleted one: %v", kept, gone)
	}
	if len(w.VDIsNamed("test")) > 0 || !slices.Equal(data, w.objectsOf(sheep.KindData)) {
		t.Errorf("the old name has %v; data objects %v, were %v", w.VDIsNamed("test"), w.objectsOf(sheep.KindData), data)
	}
	g.try(g.store(g.find("new", "").ID, 1, 9))
	for _, ref := range [][2]string{{"new", "one"}, {"clone", ""}, {"new", ""}} {
		g.must(g.ops.Delete(t.Context(), ref[0], ref[1], 0))
		w.wantWhole()
	}
	if left := slices.Concat(w.objectsOf(sheep.KindData), w.objectsOf(sheep.KindLedger), w.objectsOf(sheep.KindVMState)); len(left) > 0 {
		t.Errorf("left after all deletions: %v", left)
	}
}

// wantWhole reports a slot that names a missing object.
func (w *world) wantWhole() {
	w.t.Helper()
	for _, v := range w.VDIs() {
		for i := uint32(0); i < 2 && !v.Deleted; i++ {
			if _, err := w.gateways[0].load(v.ID, i); err != nil {
				w.t.Errorf("object %d of %+v: %v", i, v, err)
			}
		}
	}
}

// TestARenameWithoutItsLogLosesNothing stops all nodes for good before each write of a rename.
func TestARenameWithoutItsLogLosesNothing(t *testing.T) {
	w := small(t)
	var crashes []*world
	w.hook = func(sheep.ObjectID, *sheep.Write) { crashes = append(crashes, w.clone(t)) }
	w.gateways[0].must(w.gateways[0].do(rename("test", "new")))
	for i, c := range crashes {
		c.announce()
		ids, heads := make(map[uint32]bool), 0
		for _, v := range slices.Concat(c.VDIsNamed("test"), c.VDIsNamed("new")) {
			if ids[v.SnapID] = true; !v.Snapshot {
				heads++
			}
		}
		if c.wantWhole(); len(ids) != 2 || heads > 1 {
			t.Errorf("before write %d: %d heads, and the snapshot ids %v", i, heads, slices.Collect(maps.Keys(ids)))
		}
	}
}

func TestARenamedHyperVolumeKeepsItsTree(t *testing.T) {
	w := newWorld(t, 1)
	g := w.gateways[0]
	vdi.ShapeTrees(g.guard, 64<<10, 2, 2, 4, 64)
	v := g.must(g.do(order.Order{Create: &order.Create{Name: "test", Size: 1 << 50, Hyper: true}}))
	for i := range uint32(6) {
		g.try(g.guard.Write(t.Context(), sheep.Ref{ID: sheep.DataObject(v.ID, i<<20)}, &sheep.Write{Data: []byte{1}, Create: true, Enter: true}))
	}
	crashAtEachRequest(t, w, func(w *world) error {
		vdi.ShapeTrees(w.gateways[0].guard, 64<<10, 2, 2, 4, 64)
		_, err := w.gateways[0].do(rename("test", "new"))
		return err
	}, 1)
	g.must(g.do(rename("test", "new")))
	if leaks, leaves := w.leaks(), w.objectsOf(sheep.KindBTree); len(leaks) > 0 || len(leaves) == 0 {
		t.Errorf("leaks %v, leaves %v", leaks, leaves)
	}
	g.must(g.ops.Delete(t.Context(), "new", "", 0))
	if left := w.objectsOf(sheep.KindData); len(left) > 0 {
		t.Errorf("left after the deletion: %v", left)
	}
}
