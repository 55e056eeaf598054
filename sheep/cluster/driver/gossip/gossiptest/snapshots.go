package gossiptest

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"

	"github.com/hashicorp/raft"

	"sheepdog/sheep/cluster/driver/gossip"
)

// snapshotBucket holds the newest snapshot of each store, by the store's key.
const snapshotBucket = "snapshots"

// The keys of snapshotBucket. An empty value means no snapshot.
const (
	ownKey     = "own"
	stagingKey = "staging"
	asideKey   = "aside" // the name of the latest SetAside
)

// Snapshots implements gossip.Storage.
func (s *storage) Snapshots() (raft.SnapshotStore, error) { return snapshots{s, []byte(ownKey)}, nil }

// Staging implements gossip.Storage.
func (s *storage) Staging() (raft.SnapshotStore, error) {
	return snapshots{s, []byte(stagingKey)}, s.Put(snapshotBucket, gossip.Pair{Key: []byte(stagingKey)})
}

// SetAside implements gossip.Storage. It keeps nothing for an operator.
func (s *storage) SetAside(name string) error {
	latest, err := s.Get(snapshotBucket, []byte(asideKey))
	if err != nil || string(latest) == name {
		return err
	}
	staged, err := s.Get(snapshotBucket, []byte(stagingKey))
	if err != nil {
		return err
	}
	return s.Put(snapshotBucket,
		gossip.Pair{Key: []byte(ownKey), Value: staged},
		gossip.Pair{Key: []byte(stagingKey)},
		gossip.Pair{Key: []byte(asideKey), Value: []byte(name)})
}

// snapshots is a raft.SnapshotStore that retains one snapshot.
type snapshots struct {
	db  gossip.Database
	key []byte
}

// A snapshot is also its own raft.SnapshotSink.
type snapshot struct {
	Meta  raft.SnapshotMeta
	State []byte

	store snapshots
	done  bool // Raft closes a sink twice
}

// Create implements raft.SnapshotStore.
func (s snapshots) Create(version raft.SnapshotVersion, index, term uint64, conf raft.Configuration, confIndex uint64, _ raft.Transport) (raft.SnapshotSink, error) {
	return &snapshot{store: s, Meta: raft.SnapshotMeta{
		Version: version, ID: fmt.Sprintf("%d-%d", term, index), Index: index, Term: term,
		Configuration: conf, ConfigurationIndex: confIndex,
	}}, nil
}

// load returns the snapshot, or nil if there is none.
func (s snapshots) load() (snap *snapshot, err error) {
	b, err := s.db.Get(snapshotBucket, s.key)
	if err == nil && len(b) > 0 {
		err = json.Unmarshal(b, &snap)
	}
	return snap, err
}

// List implements raft.SnapshotStore.
func (s snapshots) List() ([]*raft.SnapshotMeta, error) {
	snap, err := s.load()
	if err != nil || snap == nil {
		return nil, err
	}
	return []*raft.SnapshotMeta{&snap.Meta}, nil
}

// Open implements raft.SnapshotStore.
func (s snapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	snap, err := s.load()
	if err != nil || snap == nil || snap.Meta.ID != id {
		return nil, nil, fmt.Errorf("open snapshot %s: %w", id, cmp.Or(err, fs.ErrNotExist))
	}
	return &snap.Meta, io.NopCloser(bytes.NewReader(snap.State)), nil
}

// ID implements raft.SnapshotSink.
func (s *snapshot) ID() string { return s.Meta.ID }

// Write implements raft.SnapshotSink.
func (s *snapshot) Write(p []byte) (int, error) {
	s.State = append(s.State, p...)
	return len(p), nil
}

// Cancel implements raft.SnapshotSink.
func (s *snapshot) Cancel() error {
	s.done = true
	return nil
}

// Close implements raft.SnapshotSink. It keeps the stored snapshot if that is newer.
func (s *snapshot) Close() error {
	if s.done {
		return nil
	}
	s.done, s.Meta.Size = true, int64(len(s.State))
	old, err := s.store.load()
	if err != nil || old != nil && cmp.Or(cmp.Compare(old.Meta.Term, s.Meta.Term), cmp.Compare(old.Meta.Index, s.Meta.Index)) > 0 {
		return err
	}
	b, err := json.Marshal(s)
	if err != nil {
		return err
	}
	return s.store.db.Put(snapshotBucket, gossip.Pair{Key: s.store.key, Value: b})
}
