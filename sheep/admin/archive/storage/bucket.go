package storage

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"path"
	"strings"
	"syscall"
	"time"

	"github.com/minio/minio-go/v7"
	"golang.org/x/sync/errgroup"
)

const (
	requestTimeout = 10 * time.Minute // of one transfer, with the client's retries
	maxDownloads   = 3                // attempts to get a file whose transfer breaks off
	removeWidth    = 16               // removals in flight
)

// A bucket keeps an archive below a prefix of an S3 bucket.
type bucket struct {
	client *minio.Client
	name   string
	prefix string // empty, or with a final slash
	lease  *lease // nil before Lock
}

// OpenBucket returns the archive below prefix in an existing bucket. The server's listings
// must be strongly consistent. Readers take no lock, so they need no right to write. A
// reader fails if a writer removes the save that it reads.
func OpenBucket(client *minio.Client, name, prefix string) Storage {
	if prefix = path.Clean("/" + prefix)[1:]; prefix != "" {
		prefix += "/"
	}
	return &bucket{client: client, name: name, prefix: prefix}
}

// Read repeats a broken download. The client retries only until the response begins.
func (b *bucket) Read(ctx context.Context, name string, use func(io.Reader, int64) error) (err error) {
	for range maxDownloads {
		if err = b.download(ctx, name, use); !errors.Is(err, io.ErrUnexpectedEOF) && !errors.Is(err, syscall.ECONNRESET) {
			break
		}
	}
	return err
}

func (b *bucket) download(ctx context.Context, name string, use func(io.Reader, int64) error) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	body, info, _, err := minio.Core{Client: b.client}.GetObject(ctx, b.name, b.prefix+name, minio.GetObjectOptions{})
	if minio.ToErrorResponse(err).Code == minio.NoSuchKey {
		err = fs.ErrNotExist
	}
	if err != nil {
		return b.wrap("get", name, err)
	}
	defer body.Close()
	return use(body, info.Size)
}

func (b *bucket) HasBlobs(ctx context.Context) (found bool, err error) {
	err = b.list(ctx, blobDir, func(name string, _ time.Time) { found = found || isBlob(name) })
	return found, err
}

// wrap adds the request to an error, which may be nil.
func (b *bucket) wrap(verb, name string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s %s at %s: %w", verb, name, b.client.EndpointURL().Host, err)
}

func (b *bucket) Put(ctx context.Context, name string, data []byte) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	// The server checks the MD5, which the signature covers. Not all servers know the
	// chunked encoding that a signed payload needs.
	opts := minio.PutObjectOptions{SendContentMd5: true, DisableContentSha256: true, DisableMultipart: true}
	_, err := b.client.PutObject(ctx, b.name, b.prefix+name, bytes.NewReader(data), int64(len(data)), opts)
	e := minio.ToErrorResponse(err) // S3 has no quotas, so each server has its own code
	if e.StatusCode == http.StatusInsufficientStorage || strings.Contains(e.Code, "Quota") {
		err = fmt.Errorf("%w: %w", ErrFull, err)
	}
	return b.wrap("put", name, err)
}

func (b *bucket) Commit(ctx context.Context, log []byte, keep func(string) bool) error {
	put := func(ctx context.Context) error { return b.Put(ctx, LogName, log) }
	err := b.lease.guard(ctx, put)
	if keep == nil || err != nil && !errors.Is(err, ErrFull) {
		return err
	}
	if failure := b.sweep(ctx, keep); failure != nil || err == nil {
		return failure
	}
	if err := b.lease.guard(ctx, put); err != nil {
		return stillListed(err)
	}
	return nil
}

// sweep removes the garbage.
func (b *bucket) sweep(ctx context.Context, keep func(string) bool) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(removeWidth)
	listErr := b.list(ctx, blobDir, func(name string, _ time.Time) {
		if garbage(name, keep) {
			g.Go(func() error {
				return b.lease.guard(ctx, func(ctx context.Context) error { return b.remove(ctx, name) })
			})
		}
	})
	if err := g.Wait(); err != nil {
		return err
	}
	return listErr
}

// list calls f for each file below dir, with the server's time of its last write.
func (b *bucket) list(ctx context.Context, dir string, f func(name string, written time.Time)) error {
	for o := range b.client.ListObjectsIter(ctx, b.name, minio.ListObjectsOptions{Prefix: b.prefix + dir + "/", Recursive: true}) {
		if o.Err != nil {
			return b.wrap("list", dir, o.Err)
		}
		f(strings.TrimPrefix(o.Key, b.prefix), o.LastModified)
	}
	return context.Cause(ctx)
}

func (b *bucket) remove(ctx context.Context, name string) error {
	return b.wrap("remove", name, b.client.RemoveObject(ctx, b.name, b.prefix+name, minio.RemoveObjectOptions{}))
}
