package store_test

import (
	"net/netip"
	"os"
	"path/filepath"
	"testing"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/store"
	"sheepdog/sheep/store/vfs/vfstest"
)

// identify opens the store in dir as that of the node at addr, records an epoch if
// record is not nil, and returns the store's id and the members of its latest epoch.
func identify(t *testing.T, dir string, addr netip.AddrPort, record []sheep.Node) (sheep.StoreID, []sheep.Node) {
	t.Helper()
	st, err := store.Open(dir, store.Config{SegmentSize: 256 << 10})
	if err != nil {
		t.Fatal(err)
	}
	defer st.Close(true)
	id, err := st.Identify(addr)
	if err != nil {
		t.Fatal(err)
	}
	if record != nil {
		if err := st.LogEpoch(st.LatestEpoch()+1, record, time.Unix(5, 0)); err != nil {
			t.Fatal(err)
		}
	}
	nodes, _, _ := st.Epoch(st.LatestEpoch()) // none if there is no epoch yet
	return id, nodes
}

func TestTheIdentityOfAStore(t *testing.T) {
	here, there := netip.MustParseAddrPort("10.0.0.1:7000"), netip.MustParseAddrPort("10.0.0.2:7000")
	dir := t.TempDir()
	first, _ := identify(t, dir, here, nil)
	if other, _ := identify(t, t.TempDir(), here, nil); first == 0 || other == first {
		t.Fatalf("two stores have the ids %x and %x", first, other)
	}
	// Somebody takes nodes for their addresses, as C Sheepdog does.
	if id, _ := identify(t, dir, there, []sheep.Node{{Addr: here, VNodes: 1}, {Addr: there, VNodes: 1}}); id != first {
		t.Errorf("at another address the store has the id %x, want %x", id, first)
	}
	id, nodes := identify(t, dir, here, nil)
	if id != (sheep.Node{Addr: here}).ID() {
		t.Errorf("the store that was recorded at %v has the id %x", here, id)
	}
	if len(nodes) != 2 || nodes[0].Store != id || nodes[1].Store != (sheep.Node{Addr: there}).ID() {
		t.Errorf("the latest epoch has the members %+v", nodes)
	}
	// From then on the address does not count.
	if moved, _ := identify(t, dir, there, nil); moved != id {
		t.Errorf("after a move the store has the id %x, want %x", moved, id)
	}
	if err := os.WriteFile(filepath.Join(dir, "identity"), []byte("SHEEPSID and then nothing"), 0o600); err != nil {
		t.Fatal(err)
	}
	st, err := store.Open(dir, store.Config{SegmentSize: 256 << 10})
	if err != nil {
		t.Fatal(err)
	}
	defer st.Close(true)
	if _, err := st.Identify(here); err == nil {
		t.Error("a damaged identity is believed")
	}
}

func TestAStoreWithoutItsFileCompleteClaimsNothing(t *testing.T) {
	disk := vfstest.NewMemory(1 << 40)
	s := reopen(t, disk)
	must(t, s.LogEpoch(3, nil, time.Now()))
	closeStore(t, s, true)
	must(t, disk.Remove("complete"))
	s = reopen(t, disk)
	defer closeStore(t, s, true)
	if got := s.Complete(); got != 0 {
		t.Errorf("the store is complete for epoch %d, want for none", got)
	}
}
