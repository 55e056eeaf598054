// Package disk is what the gossip driver remembers across restarts.
//
// A Storage is a database with Raft's snapshots: files in the store directory, or a simulation. A
// Dir on top of it has Raft's log and vote, the identity of the node, and the addresses of its peers.
//
// A running process cannot replace its log. So it records a request, and the next Open carries
// that out. Each such step can be repeated after a crash.
package disk

import "github.com/hashicorp/raft"

// A Database maps keys to values in named buckets. A change is atomic, and durable when it
// returns. All methods may be called concurrently. They keep no slice of the caller.
type Database interface {
	// Get returns a copy of a value, or nil.
	Get(bucket string, key []byte) ([]byte, error)
	// Bounds returns the lowest and the highest key of a bucket, or nil if it is empty.
	Bounds(bucket string) (first, last []byte, err error)
	// Put stores pairs.
	Put(bucket string, pairs ...Pair) error
	// Delete removes the keys from first to last. A nil last means all that follow.
	Delete(bucket string, first, last []byte) error
}

// A Pair is a key and its value.
type Pair struct{ Key, Value []byte }

// A Storage holds all that a node remembers across restarts. One driver uses it at a time.
type Storage interface {
	Database

	// Snapshots returns Raft's snapshots.
	Snapshots() (raft.SnapshotStore, error)
	// Staging returns an empty store for the snapshot of another timeline.
	Staging() (raft.SnapshotStore, error)
	// SetAside durably replaces Raft's snapshots by those of Staging. It may keep the old
	// ones and a copy of the database for the operator. Calls with one name act once.
	SetAside(name string) error
	// Close ends the use of the storage.
	Close() error
}
