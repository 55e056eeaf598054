// Package storage keeps the files of an archive in a directory, in a ZIP file, or in an S3
// bucket.
//
// An archive has immutable blobs and one mutable log. This package knows their names, but
// not their contents. The names are the same in all three places, so unzip or any S3 client
// can turn one kind of archive into another.
package storage

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"strings"
)

// ErrBusy says that another process has locked the archive.
var ErrBusy = errors.New("another command uses the archive")

// ErrFull says that a server refuses a file for lack of space or quota.
var ErrFull = errors.New("no room")

// A Freer is a Storage whose Lock needs room, and fails with ErrFull without it.
type Freer interface {
	// LockByFreeing removes blobs whose digests keep rejects until Lock succeeds. It removes
	// nothing while another writer may have the lock.
	LockByFreeing(ctx context.Context, keep func(digest string) bool) error
}

// stillListed returns the error of a Commit that has removed blobs, but cannot write the log.
func stillListed(err error) error {
	return fmt.Errorf("the data is removed, but still listed; make room and repeat the command: %w", err)
}

// LogName is the name of the log.
const LogName = "user_snap"

const (
	blobDir = "objects" // has one subdirectory for each first byte of a digest

	dirMode  = 0o750
	fileMode = 0o640
)

// ErrTooLarge says that a file is larger than its reader allows.
var ErrTooLarge = errors.New("the file is too large")

// A Storage holds the files of one archive. Read and Put are safe for concurrent use.
type Storage interface {
	// Read calls use with a file and its size, which is untrusted. If the transfer breaks off,
	// it may call use again from the start. The error matches fs.ErrNotExist if there is no file.
	Read(ctx context.Context, name string, use func(r io.Reader, size int64) error) error

	// HasBlobs reports whether earlier writers have left any blob.
	HasBlobs(ctx context.Context) (bool, error)

	// Lock makes the caller the only writer until Close. It does not wait: the error
	// matches ErrBusy. Put and Commit need the lock. The holder may call Lock again.
	Lock(ctx context.Context) error

	// Put stores or replaces a blob. It need not be durable before Commit.
	Put(ctx context.Context, name string, b []byte) error

	// Commit makes all blobs durable, and then replaces the log atomically. Last, unless
	// keep is nil, it removes the blobs whose digests keep rejects. If there is no room for
	// the log, it may remove them first.
	Commit(ctx context.Context, log []byte, keep func(digest string) bool) error

	io.Closer
}

// BlobName returns the name of the blob with the given raw digest.
func BlobName(digest string) string { return fmt.Sprintf("%s/%x/%x", blobDir, digest[:1], digest[1:]) }

// garbage reports whether Commit removes a file: a blob that keep rejects, or the
// temporary file of a blob. Files of other programs are no garbage.
func garbage(name string, keep func(string) bool) bool {
	name, _, temporary := strings.Cut(name, ".")
	digest, err := hex.DecodeString(strings.Replace(strings.TrimPrefix(name, blobDir+"/"), "/", "", 1))
	if keep == nil || err != nil || len(digest) < minDigest || BlobName(string(digest)) != name {
		return false
	}
	return temporary || !keep(string(digest))
}

// isBlob reports whether a file is a blob, or the temporary file of one.
func isBlob(name string) bool { return garbage(name, func(string) bool { return false }) }

// minDigest is the size of the shortest digest, SHA-1, in bytes.
const minDigest = 20

// Get returns a file of at most limit bytes. The error matches ErrTooLarge for a larger one.
func Get(ctx context.Context, from Storage, name string, limit int64) (b []byte, err error) {
	err = from.Read(ctx, name, func(r io.Reader, size int64) error {
		if size < 0 || size > limit {
			return fmt.Errorf("%s has %d bytes: %w", name, size, ErrTooLarge)
		}
		b = make([]byte, size)
		if _, err := io.ReadFull(r, b); err != nil {
			return fmt.Errorf("read %s: %w", name, err)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return b, nil
}
