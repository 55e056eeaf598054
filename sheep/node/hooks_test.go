package node

import (
	"log/slog"
	"net/netip"
	"testing"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/rpc/report"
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

func TestAPeerIsDescribedByItsNodeOrItsAddress(t *testing.T) {
	member := cluster.Member{Incarnation: 7, Node: sheep.Node{Addr: netip.MustParseAddrPort("10.0.0.1:7000")}}
	view := &cluster.View{Members: []cluster.Member{member}}
	gone := sheep.Node{Addr: netip.MustParseAddrPort("10.0.0.2:7900")}
	for peer, want := range map[cluster.Peer]report.Peer{
		{Addr: "10.0.0.1:7900", Member: 7, Voter: true, Leader: true}: {Node: member.Node, Member: true, Voter: true, Leader: true},
		{Addr: "10.0.0.2:7900", Suspect: true, Silent: 9}:             {Node: gone, Suspect: true, Silent: 9},
	} {
		if got := describePeer(view, peer); got != want {
			t.Errorf("got %+v, want %+v", got, want)
		}
	}
}
