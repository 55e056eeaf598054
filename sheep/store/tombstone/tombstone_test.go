package tombstone_test

import (
	"errors"
	"testing"

	"sheepdog/sheep"
	"sheepdog/sheep/store/storedir"
	"sheepdog/sheep/store/tombstone"
	"sheepdog/sheep/store/vfs/vfstest"
)

func TestTombstonesLastUntilTheClusterIsHealed(t *testing.T) {
	s := tombstone.NewSet(nil)
	s.Add(1, 3)
	s.Add(2, 5)
	s.Expire(3)
	if s.Of(1) != 0 || s.Of(2) != 5 {
		t.Errorf("got the epochs %d and %d, want 0 and 5", s.Of(1), s.Of(2))
	}
	if s.Add(2, 3) || s.Of(2) != 0 {
		t.Error("a removal in a healed epoch has left a tombstone")
	}
}

func TestTheFileKeepsATombstoneUntilTheNewNameIsSynced(t *testing.T) {
	dir := storedir.New(vfstest.NewMemory(1<<30), nil, nil)
	s := tombstone.NewSet(dir)
	saved := func(syncNames func() error) sheep.Epoch {
		after := tombstone.NewSet(dir)
		if err := errors.Join(s.Save(syncNames), after.Load()); err != nil {
			t.Fatal(err)
		}
		return after.Of(1)
	}
	s.Add(1, 3)
	if got := saved(func() error { s.Delete(1); return nil }); got != 3 {
		t.Errorf("after a creation that the sync may have missed, the file has the epoch %d", got)
	}
	if got := saved(func() error { return nil }); got != 0 {
		t.Errorf("after the next sync, the file has the epoch %d", got)
	}
}
