package disk

import "github.com/hashicorp/raft"

// A snapshotStore frees reserved space whenever a snapshot fails on a full disk. Raft soon
// tries again. Until then its log grows within the preallocated database.
type snapshotStore struct {
	raft.SnapshotStore
	room func() bool // see Config.MakeRoom
}

// WithRoom returns s, which calls room whenever a snapshot fails on a full disk.
func WithRoom(s raft.SnapshotStore, room func() bool) raft.SnapshotStore {
	return snapshotStore{s, room}
}

// Create implements raft.SnapshotStore.
func (s snapshotStore) Create(version raft.SnapshotVersion, index, term uint64, conf raft.Configuration, confIndex uint64, trans raft.Transport) (raft.SnapshotSink, error) {
	sink, err := s.SnapshotStore.Create(version, index, term, conf, confIndex, trans)
	if err != nil {
		return nil, s.noteFull(err)
	}
	return snapshotSink{sink, s}, nil
}

// noteFull returns err, and frees reserved space if the disk is full.
func (s snapshotStore) noteFull(err error) error {
	if isFull(err) {
		s.room()
	}
	return err
}

type snapshotSink struct {
	raft.SnapshotSink
	store snapshotStore
}

func (s snapshotSink) Write(p []byte) (int, error) {
	n, err := s.SnapshotSink.Write(p)
	return n, s.store.noteFull(err)
}

func (s snapshotSink) Close() error { return s.store.noteFull(s.SnapshotSink.Close()) }
