package gossip

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"

	"sheepdog/tests/lib/powerfs"
)

// TestFetchedStateIsThatOfTheTimelineToFollow fetches the states of two timelines. The
// first one was given up meanwhile, at a later place of its log.
func TestFetchedStateIsThatOfTheTimelineToFollow(t *testing.T) {
	d := New(Config{Dir: t.TempDir()})
	var err error
	if d.data, err = openDataDir(d.cfg); err != nil {
		t.Fatal(err)
	}
	defer d.data.close()
	fetch := func(id clusterID, term, index uint64) {
		t.Helper()
		b := (&fsmState{cluster: id}).append(nil)
		if err := d.keep(raft.SnapshotMeta{Term: term, Index: index, Size: int64(len(b))}, bytes.NewReader(b), id); err != nil {
			t.Fatal(err)
		}
	}
	fetch(clusterID{uuid: [16]byte{1}, forced: 1}, 7, 1000)
	want := clusterID{uuid: [16]byte{1}, forced: 2}
	fetch(want, 5, 900)
	files, err := raft.NewFileSnapshotStore(filepath.Join(d.cfg.Dir, fetchedDir), 1, nil)
	if err != nil {
		t.Fatal(err)
	}
	list, err := files.List()
	if err != nil || len(list) != 1 {
		t.Fatalf("fetched %v (%v)", list, err)
	}
	b, err := os.ReadFile(filepath.Join(d.cfg.Dir, fetchedDir, snapshotsDir, list[0].ID, "state.bin"))
	if err != nil {
		t.Fatal(err)
	}
	if s, _, err := decodeFSMState(b); err != nil || s.cluster != want {
		t.Errorf("fetched the state of %v (%v), want %v", s.cluster, err, want)
	}
}

// TestSnapshotsThatWereGivenUpStayAside takes the power right after a node has put those
// of another timeline in their place.
func TestSnapshotsThatWereGivenUpStayAside(t *testing.T) {
	disk := powerfs.ForTest(t)
	h := &directory{dir: filepath.Join(disk.Dir(), "gossip")}
	old := filepath.Join(h.dir, asidePrefix+"1")
	mkdir := func(path string) {
		t.Helper()
		if err := os.MkdirAll(path, 0o700); err != nil {
			t.Fatal(err)
		}
		for ; path != disk.Dir(); path = filepath.Dir(path) {
			if err := syncDir(filepath.Dir(path)); err != nil {
				t.Fatal(err)
			}
		}
	}
	mkdir(filepath.Join(h.dir, snapshotsDir, "given-up"))
	mkdir(filepath.Join(h.dir, fetchedDir, snapshotsDir, "fetched"))
	mkdir(filepath.Join(old, "raft.db")) // the database was copied before
	if err := h.SetAside("1"); err != nil {
		t.Fatal(err)
	}
	disk.Cut(0)
	for _, path := range []string{filepath.Join(h.dir, snapshotsDir, "fetched"), filepath.Join(old, snapshotsDir, "given-up")} {
		if _, err := os.Stat(path); err != nil {
			t.Error(err)
		}
	}
}
