package vdi_test

import (
	"context"
	"errors"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/sheep"
)

// TestWhatIsDeletedGoesToTheTrash deletes a family of disks and snapshots one by one.
// Each data object is in the trash once nobody has it any more, and all in the same.
func TestWhatIsDeletedGoesToTheTrash(t *testing.T) {
	w := family(t)
	g := w.gateways[0]
	all := w.objectsOf(sheep.KindData)
	for _, v := range []struct{ name, tag string }{{"test", ""}, {"clone", ""}, {"test", "two"}, {"test", "one"}} {
		deleted := g.must(g.ops.Lookup(t.Context(), v.name, v.tag, 0))
		if _, err := g.ops.Delete(t.Context(), v.name, v.tag, 0); err != nil {
			t.Fatal(err)
		}
		if w.trash[sheep.InodeObject(deleted.ID)] == 0 {
			t.Errorf("the inode of %s %s is not in the trash", v.name, v.tag)
		}
		for _, id := range all {
			if _, exists := w.objects[id]; exists == (w.trash[id] != 0) {
				t.Errorf("after the deletion of %s %s object %v exists: %v, and is in the trash: %v", v.name, v.tag, id, exists, !exists)
			}
		}
	}
	families := slices.Collect(maps.Values(w.trash))
	slices.Sort(families)
	if n := len(slices.Compact(families)); n != 1 {
		t.Errorf("got %d trashes, want that of one family", n)
	}
}

// TestADeletionDoesWithoutTheTrash has the trash fail and hang.
func TestADeletionDoesWithoutTheTrash(t *testing.T) {
	for name, keep := range map[string]func(context.Context, sheep.Ref) error{
		"fails": func(context.Context, sheep.Ref) error { return errors.New("no room") },
		"hangs": func(ctx context.Context, _ sheep.Ref) error { <-ctx.Done(); return ctx.Err() },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, 1)
				w.keep = keep
				g := w.gateways[0]
				v := g.create("disk", 64<<20)
				g.try(g.store(v.ID, 3, 1))
				began := time.Now()
				if _, err := g.ops.Delete(t.Context(), "disk", "", 0); err != nil {
					t.Fatal(err)
				}
				if took := time.Since(began); took > 10*time.Second {
					t.Errorf("the deletion has waited for %v", took)
				}
				if left := w.objectsOf(sheep.KindData); len(left)+len(w.trash) > 0 {
					t.Errorf("%v are left, and the trash has %v", left, w.trash)
				}
			})
		})
	}
}
