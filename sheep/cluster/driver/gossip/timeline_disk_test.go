package gossip

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"

	"sheepdog/sheep/cluster/driver/gossip/internal/disk"
	"sheepdog/sheep/cluster/driver/gossip/internal/fsm"
)

// TestFetchedStateIsThatOfTheTimelineToFollow fetches the states of two timelines. The
// first one was given up meanwhile, at a later place of its log.
func TestFetchedStateIsThatOfTheTimelineToFollow(t *testing.T) {
	d := New(Config{Dir: t.TempDir()})
	var err error
	if d.data, err = disk.Open(d.cfg.OpenStorage, d.cfg.Clock, d.cfg.InUse); err != nil {
		t.Fatal(err)
	}
	defer d.data.Close()
	fetch := func(id fsm.ClusterID, term, index uint64) {
		t.Helper()
		b := (&fsm.State{Cluster: id}).Append(nil)
		if err := d.timelines.keep(raft.SnapshotMeta{Term: term, Index: index, Size: int64(len(b))}, bytes.NewReader(b), id); err != nil {
			t.Fatal(err)
		}
	}
	fetch(fsm.ClusterID{UUID: [16]byte{1}, Forced: 1}, 7, 1000)
	want := fsm.ClusterID{UUID: [16]byte{1}, Forced: 2}
	fetch(want, 5, 900)
	files, err := raft.NewFileSnapshotStore(filepath.Join(d.cfg.Dir, "fetched"), 1, nil)
	if err != nil {
		t.Fatal(err)
	}
	list, err := files.List()
	if err != nil || len(list) != 1 {
		t.Fatalf("fetched %v (%v)", list, err)
	}
	b, err := os.ReadFile(filepath.Join(d.cfg.Dir, "fetched", "snapshots", list[0].ID, "state.bin"))
	if err != nil {
		t.Fatal(err)
	}
	if s, _, err := fsm.DecodeState(b); err != nil || s.Cluster != want {
		t.Errorf("fetched the state of %v (%v), want %v", s.Cluster, err, want)
	}
}
