package intent_test

import (
	"slices"
	"testing"

	"sheepdog/sheep"
	"sheepdog/sheep/store/intent"
	"sheepdog/sheep/store/storedir"
	"sheepdog/sheep/store/vfs/vfstest"
)

func TestTheLogEvictsTheOldestThatMayGo(t *testing.T) {
	held := map[sheep.ObjectID]bool{1: true}
	l := intent.New(2, func(id sheep.ObjectID) bool { return !held[id] })
	if !l.Touch(1) || l.Touch(1) || !l.Touch(2) || !l.Touch(3) {
		t.Error("Touch does not tell new entries from old ones")
	}
	if got := l.IDs(); !slices.Equal(got, []sheep.ObjectID{3, 1}) || l.Full() {
		t.Errorf("got %v, full %t, want 3 and the held 1", got, l.Full())
	}
	for id := range sheep.ObjectID(6) {
		held[id] = true
		l.Touch(id)
	}
	if !l.Full() {
		t.Error("a log that can evict nothing is not full")
	}
}

func TestOnlyAWriteCountsAsWritten(t *testing.T) {
	l := intent.New(8, nil)
	l.Touch(1)
	l.Touch(2)
	since := l.Tick()
	l.Renew(1)
	l.Touch(2)
	if l.WrittenSince(1, since) || !l.WrittenSince(2, since) || l.WrittenSince(3, 0) {
		t.Error("want only object 2 written since the tick")
	}
}

func TestTheFileCountsOnlyInItsEpoch(t *testing.T) {
	dir := storedir.New(vfstest.NewMemory(1<<30), nil, nil)
	if err := intent.Save(dir, []sheep.ObjectID{7, 5}, 3); err != nil {
		t.Fatal(err)
	}
	for epoch, want := range map[sheep.Epoch][]sheep.ObjectID{3: {5, 7}, 4: nil} {
		var got []sheep.ObjectID
		if err := intent.Load(dir, epoch, func(id sheep.ObjectID) { got = append(got, id) }); err != nil || !slices.Equal(got, want) {
			t.Errorf("epoch %d: got %v, %v, want %v", epoch, got, err, want)
		}
	}
}
