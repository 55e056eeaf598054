package vdi_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/sheeptest"
	"sheepdog/sheep/volume/plans"
	"sheepdog/sheep/volume/vdi"
)

// smallLeaves makes the trees of w split at four entries.
func (w *world) smallLeaves() *world {
	for _, g := range w.gateways {
		vdi.ShapeTrees(g.guard, 1<<16, 4, 1000, 1000, 1000)
	}
	return w
}

// enter creates the objects of v at the indexes, as a Disk does.
func (g *gateway) enter(v sheep.VDI, indexes ...uint32) {
	g.w.t.Helper()
	for _, i := range indexes {
		g.try(g.guard.Write(g.w.t.Context(), sheep.Ref{ID: sheep.DataObject(v.ID, i)}, &sheep.Write{Create: true, Enter: true}))
	}
}

func TestAFamilyOfHyperVolumesStoresExactlyWhatItNames(t *testing.T) {
	w, r := newWorld(t, 2).smallLeaves(), sheeptest.Rand(t)
	models := map[sheep.VDIID]treeModel{w.gateways[0].createHyper("test", 1<<54).ID: {}}
	for step := range 300 {
		g, v := w.gateways[r.IntN(2)], w.table[slices.Sorted(maps.Keys(models))[r.IntN(len(models))]]
		m, index := models[v.ID], r.Uint32N(16)<<28
		switch n := r.IntN(10); {
		case len(models) > 4:
			snapID := uint32(0)
			if v.Snapshot {
				snapID = v.SnapID
			}
			g.must(g.ops.Delete(t.Context(), v.Name, "", snapID))
			delete(models, v.ID)
		case n == 0 && v.Snapshot:
			models[g.cloneOf(fmt.Sprint("clone", step), v.ID).ID] = maps.Clone(m)
		case n == 0:
			models[g.snapshot(v, "").ID] = maps.Clone(m)
		case v.Snapshot:
			if err := g.inbox(v, proto.BTreeEntry{Index: index}); !errors.Is(err, sheep.ErrReadOnly) {
				t.Fatalf("a discard on a snapshot: got %v, want %v", err, sheep.ErrReadOnly)
			}
		case n < 3:
			g.try(g.inbox(v, proto.BTreeEntry{Index: index}))
			delete(m, index)
		default:
			g.enter(v, index)
			m[index] = v.ID
		}
		for id, m := range models {
			m.same(t, g, w.table[id])
			for index, owner := range m {
				if _, ok := w.objects[sheep.DataObject(owner, index)]; !ok {
					t.Fatalf("step %d: VDI %v has lost object %d", step, id, index)
				}
			}
		}
		if leaks := w.leaks(); len(leaks) > 0 {
			t.Fatalf("step %d leaks %v", step, leaks)
		}
	}
}

func TestPlansOfHyperVolumesSurviveCrashes(t *testing.T) {
	base := newWorld(t, 2).smallLeaves()
	g := base.gateways[0]
	one := g.createHyper("test", 1<<54)
	g.enter(one, 0, 1, 2, 3, 4, 1<<32-1)
	g.enter(g.snapshot(one, "one"), 1, 7)
	for name, op := range map[string]func(*plans.Operations) (sheep.VDI, error){
		"snapshot": func(o *plans.Operations) (sheep.VDI, error) {
			return o.Snapshot(t.Context(), "test", "two", proto.VDIBody{})
		},
		"delete head":     func(o *plans.Operations) (sheep.VDI, error) { return o.Delete(t.Context(), "test", "", 0) },
		"delete snapshot": func(o *plans.Operations) (sheep.VDI, error) { return o.Delete(t.Context(), "test", "one", 0) },
	} {
		want := base.clone(t).smallLeaves()
		g.must(op(want.gateways[0].ops))
		for n := range 4 * want.calls {
			w := base.clone(t).smallLeaves()
			w.failAt, w.applied, w.restart = 1+n/4, n&1 != 0, n&2 != 0
			g.must(op(w.gateways[0].ops))
			if diff := w.same(want); diff != "" {
				t.Errorf("%s, with and without a crash at request %d: %s", name, 1+n/4, diff)
			}
		}
	}
}

func TestAFailedSnapshotLeavesNoLeaves(t *testing.T) {
	w := newWorld(t, 1).smallLeaves()
	g := w.gateways[0]
	v := g.createHyper("test", 1<<54)
	g.enter(v, 0, 1, 2, 3, 4)
	before := w.clone(t)
	w.full = sheep.BTreeObject(v.ID+1, 1)
	if _, err := g.ops.Snapshot(t.Context(), "test", "", proto.VDIBody{}); !errors.Is(err, sheep.ErrNoSpace) {
		t.Fatalf("got %v, want %v", err, sheep.ErrNoSpace)
	}
	if diff := w.same(before); diff != "" {
		t.Error(diff)
	}
}

func TestAReleaseFindsARelativeThatItsTableLacks(t *testing.T) {
	w := newWorld(t, 1)
	g := w.gateways[0]
	one := g.createHyper("test", 1<<54)
	g.enter(one, 0)
	head := g.snapshot(one, "one")
	clone := g.cloneOf("clone", one.ID)
	g.must(g.ops.Delete(t.Context(), "test", "one", 0))
	delete(w.table, clone.ID)
	g.guard = vdi.NewGuard(g, w, vdi.GuardConfig{Sync: func(context.Context) error { w.table[clone.ID] = clone; return nil }})
	g.enter(head, 0)
	if _, ok := w.objects[sheep.DataObject(one.ID, 0)]; !ok {
		t.Error("the clone has lost its object")
	}
}
