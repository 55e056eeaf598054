package vdi_test

import (
	"testing"
	"testing/synctest"

	"sheepdog/sheep"
)

const manyObjects = 520

// largeFamily is a world with a large snapshot "one", and a head that shares all but two
// of its objects.
func largeFamily(t testing.TB) *world {
	w := newWorld(t, 2)
	g := w.gateways[0]
	first := g.create("test", 1<<40)
	for i := range uint32(manyObjects) {
		g.try(g.store(first.ID, 70*i, 1))
	}
	head := g.snapshot(first, "one")
	g.try(g.store(head.ID, 0, 2))
	g.try(g.store(head.ID, 70*500, 2))
	return w
}

func TestANumberIsNotReusedWhileItsFamilyHasObjects(t *testing.T) {
	w := largeFamily(t)
	w.defaults.Recycle = true
	g := w.gateways[0]
	deleted := []sheep.VDI{g.must(g.ops.Delete(t.Context(), "test", "one", 0)), g.must(g.ops.Delete(t.Context(), "test", "", 0))}
	for i, v := range deleted {
		if objects := len(w.objectsOf(sheep.KindData)); !v.Reclaiming || objects != manyObjects+2-2*i || len(w.VDIs()) != 2 {
			t.Fatalf("before %+v is reclaimed: %d objects, and the VDIs %v", v, objects, w.VDIs())
		}
		g.try(g.ops.Reclaim(t.Context(), v.ID))
	}
	if len(w.objects) > 0 || len(w.VDIs()) > 0 {
		t.Errorf("%d objects and the VDIs %v are left", len(w.objects), w.VDIs())
	}
}

// TestReclaimingSurvivesCrashes crashes at each of the first and last requests, and at
// some between them.
func TestReclaimingSurvivesCrashes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		base := largeFamily(t)
		remove := func(w *world) {
			g := w.gateways[0]
			g.try(g.ops.Reclaim(t.Context(), g.must(g.ops.Delete(t.Context(), "test", "one", 0)).ID))
		}
		want := base.clone(t)
		remove(want)
		for n := 1; n <= want.calls; n++ {
			if n > 16 && n < want.calls-4 && n%199 != 0 {
				continue
			}
			w := base.clone(t)
			w.failAt, w.applied, w.restart = n, n%3 != 0, n%2 == 0
			remove(w)
			if diff := w.same(want); diff != "" || len(w.leaks()) > 0 {
				t.Errorf("crash at request %d: leaks %v, differs in %q", n, w.leaks(), diff)
			}
		}
	})
}
