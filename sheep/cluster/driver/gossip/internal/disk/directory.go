package disk

import (
	"cmp"
	"errors"
	"os"
	"path/filepath"
	"slices"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"
)

// Directories beside the log.
const (
	snapshotsDir = "snapshots" // as raft.FileSnapshotStore names it
	fetchedDir   = "fetched"   // has snapshots of a timeline that the next start follows
	asidePrefix  = "old-"      // followed by the timeline of a log that was given up
)

// maxAside is how many abandoned logs a node keeps.
const maxAside = 4

// A directory is a Storage in files.
type directory struct {
	*boltDB
	dir string
	log hclog.Logger
}

// OpenDirectory opens dir, and makes it first if it does not exist.
func OpenDirectory(dir string, room func() bool, log hclog.Logger) (Storage, error) {
	if err := os.Mkdir(dir, 0o700); err != nil && !errors.Is(err, os.ErrExist) {
		return nil, err
	}
	db, err := openBolt(filepath.Join(dir, "raft.db"), room)
	if err != nil {
		return nil, err
	}
	// The database syncs its content, but not its name. Without that name the node would
	// forget its id and its votes in a power cut.
	if err := cmp.Or(syncDir(dir), syncDir(filepath.Dir(dir))); err != nil {
		return nil, errors.Join(err, db.Close())
	}
	return &directory{db, dir, log}, nil
}

// Snapshots implements Storage.
func (h *directory) Snapshots() (raft.SnapshotStore, error) {
	return raft.NewFileSnapshotStoreWithLogger(h.dir, 2, h.log)
}

// Staging implements Storage.
func (h *directory) Staging() (raft.SnapshotStore, error) {
	fetched := filepath.Join(h.dir, fetchedDir)
	if err := os.RemoveAll(fetched); err != nil { // it may have the state of a timeline that has lost to this one, at a later index
		return nil, err
	}
	return raft.NewFileSnapshotStoreWithLogger(fetched, 1, h.log)
}

// SetAside implements Storage. It keeps the log and its snapshots in a subdirectory.
//
// The moves are durable when it returns. Otherwise a power cut could bring the old
// snapshots back, and their voters could form a second majority in the new timeline.
func (h *directory) SetAside(name string) error {
	old := filepath.Join(h.dir, asidePrefix+name)
	kept := filepath.Join(old, "raft.db")
	if _, err := os.Stat(kept); errors.Is(err, os.ErrNotExist) {
		if err := cmp.Or(os.MkdirAll(old, 0o700), h.copyTo(kept)); err != nil {
			return err
		}
	}
	own := filepath.Join(h.dir, snapshotsDir)
	if _, err := os.Stat(filepath.Join(old, snapshotsDir)); errors.Is(err, os.ErrNotExist) {
		if err := cmp.Or(os.MkdirAll(own, 0o700), os.Rename(own, filepath.Join(old, snapshotsDir))); err != nil {
			return err
		}
	}
	err := os.Rename(filepath.Join(h.dir, fetchedDir, snapshotsDir), own)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return cmp.Or(syncDir(old), syncDir(h.dir), h.dropOldest())
}

// syncDir makes the names in a directory durable.
func syncDir(path string) error {
	d, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

// copyTo copies the database without the rejoin request, so an operator can go back to the
// copy.
func (h *directory) copyTo(path string) error {
	tmp := path + ".tmp"
	err := h.db.View(func(tx *bbolt.Tx) error { return tx.CopyFile(tmp, 0o600) })
	if err != nil {
		return err
	}
	s, err := openBolt(tmp, h.room)
	if err != nil {
		return err
	}
	return cmp.Or(s.Delete(selfBucket, rejoinKey, rejoinKey), s.Close(), os.Rename(tmp, path))
}

// dropOldest removes all but the newest maxAside abandoned logs.
func (h *directory) dropOldest() error {
	all, err := filepath.Glob(filepath.Join(h.dir, asidePrefix+"*"))
	if err != nil {
		return err
	}
	age := func(path string) int64 {
		if fi, err := os.Stat(path); err == nil {
			return fi.ModTime().UnixNano()
		}
		return 0
	}
	slices.SortFunc(all, func(a, b string) int { return cmp.Compare(age(b), age(a)) })
	for _, path := range all[min(len(all), maxAside):] {
		if err := os.RemoveAll(path); err != nil {
			return err
		}
	}
	return nil
}
