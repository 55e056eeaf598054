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

// LogName is the name of the log.
const LogName = "user_snap"

const (
	blobDir = "objects" // has one subdirectory for each first byte of a digest

	dirMode  = 0o750
	fileMode = 0o640
)

// MaxFile bounds the size of a file, in bytes. The largest file lists the objects of a
// save, and this is enough for 24 million.
const MaxFile = 1 << 30

// A Storage holds the files of one archive. Get and Put are safe for concurrent use.
type Storage interface {
	// Get returns a file. The error matches fs.ErrNotExist if there is none.
	Get(ctx context.Context, name string) ([]byte, error)

	// HasBlobs reports whether earlier writers have left any blob.
	HasBlobs(ctx context.Context) (bool, error)

	// Lock makes the caller the only writer until Close. It does not wait: the error
	// matches ErrBusy. Put and Commit need the lock. The holder may call Lock again.
	Lock(ctx context.Context) error

	// Put stores or replaces a blob. It need not be durable before Commit.
	Put(ctx context.Context, name string, b []byte) error

	// Commit makes all blobs durable, and then replaces the log atomically. Last, unless
	// keep is nil, it removes the blobs whose digests keep rejects.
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

// readFile reads a file whose size comes from an untrusted source.
func readFile(name string, r io.Reader, size int64) ([]byte, error) {
	if size < 0 || size > MaxFile {
		return nil, fmt.Errorf("%s has the impossible size %d", name, size)
	}
	b := make([]byte, size)
	if _, err := io.ReadFull(r, b); err != nil {
		return nil, fmt.Errorf("read %s: %w", name, err)
	}
	return b, nil
}
