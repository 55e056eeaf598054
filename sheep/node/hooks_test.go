package node

import (
	"log/slog"
	"testing"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/store"
)

// TestAStorageNodeDoesNotStartAsAGateway: nobody would read its copies any more.
func TestAStorageNodeDoesNotStartAsAGateway(t *testing.T) {
	st, err := store.Open(t.TempDir(), store.Config{})
	if err != nil {
		t.Fatal(err)
	}
	defer st.Close(true)
	if err := holdsNothing("dir", st); err != nil {
		t.Errorf("an empty store: %v", err)
	}
	if _, err := st.Write(sheep.DataObject(1, 0), 4<<20, 1, &sheep.Write{Create: true}); err != nil {
		t.Fatal(err)
	}
	if err := holdsNothing("dir", st); err == nil {
		t.Error("a store with an object is nothing")
	}
}

// TestANodeStartsAfterAFormatThatWasItsEnd: the first epoch is recorded after the format.
func TestANodeStartsAfterAFormatThatWasItsEnd(t *testing.T) {
	dir := t.TempDir()
	st, err := store.Open(dir, store.Config{})
	if err != nil {
		t.Fatal(err)
	}
	if err := st.Format(configOf(cluster.Settings{Ctime: 1, Copies: 3, BlockShift: 22, Store: "plain"}, 1)); err != nil {
		t.Fatal(err)
	}
	if err := st.Close(false); err != nil {
		t.Fatal(err)
	}
	if st, err = store.Open(dir, store.Config{}); err != nil {
		t.Fatal(err)
	}
	defer st.Close(true)
	h, err := readHistory(st, slog.New(slog.DiscardHandler))
	if err != nil || h.Epoch != 0 || h.Settings != (cluster.Settings{}) {
		t.Errorf("got %+v, %v; want no history", h, err)
	}
}
