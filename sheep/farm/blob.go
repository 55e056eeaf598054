package farm

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"

	"sheepdog/sheep/remote"
)

const (
	sliceSize = 128 << 10 // bytes; only the last slice of an inode is shorter
	pieceSize = 4 << 20   // bytes of one request to the cluster; a multiple of sliceSize
	width     = 8         // objects in transfer at once
)

func (g digest) path() string { return fmt.Sprintf("%s/%x/%x", blobDir, g[:1], g[1:]) }

// eachBlobDir calls f for each subdirectory of blobDir, until f fails.
func eachBlobDir(f func(name string) error) error {
	for i := range 256 {
		if err := f(fmt.Sprintf("%s/%02x", blobDir, i)); err != nil {
			return err
		}
	}
	return nil
}

// get returns a blob. The error matches ErrDamaged if it is missing or has changed.
func (d *Dir) get(g digest) ([]byte, error) {
	b, err := d.root.ReadFile(g.path())
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, fmt.Errorf("%w: %s is missing", ErrDamaged, g.path())
	case err == nil && d.log.format.sum(b) != g:
		return nil, fmt.Errorf("%w: %s does not match its digest", ErrDamaged, g.path())
	}
	return b, err
}

// put stores a blob, which is durable after syncBlobs. It compares an existing file byte
// by byte: the file may be damaged, and a guest can write data whose SHA-1 collides.
func (d *Dir) put(b []byte) (digest, error) {
	g := d.log.format.sum(b)
	switch old, err := d.root.ReadFile(g.path()); {
	case err == nil && bytes.Equal(old, b):
		return g, nil
	case err == nil && d.log.format.sum(old) == g:
		return "", fmt.Errorf("%s: other data has the same digest", g.path())
	}
	return g, d.replace(g.path(), b)
}

// replace atomically gives a file the content b. The caller syncs its directory.
func (d *Dir) replace(name string, b []byte) error {
	temp := name + "." + rand.Text() // two objects may store the same slice at once
	f, err := d.root.OpenFile(temp, os.O_WRONLY|os.O_CREATE|os.O_EXCL, fileMode)
	if err != nil {
		return err
	}
	_, err = f.Write(b)
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return errors.Join(err, d.root.Remove(temp))
	}
	return d.root.Rename(temp, name)
}

// syncBlobs makes the names of all blobs durable, also those that a failed save has left.
func (d *Dir) syncBlobs() error {
	sync := func(name string) error { return syncAndClose(d.root.Open(name)) }
	return errors.Join(eachBlobDir(sync), sync(blobDir), d.self.Sync())
}

// syncAndClose takes the results of an Open.
func syncAndClose(f *os.File, err error) error {
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}

func (d *Dir) trunkOf(s Save) (trunk, error) {
	b, err := d.get(s.trunk)
	if err != nil {
		return nil, fmt.Errorf("save %q: %w", s.Tag, err)
	}
	return decodeTrunk(b, d.log.format)
}

// slicesOf returns the digests of an object's slices, in order.
func (d *Dir) slicesOf(e entry) ([]digest, error) {
	b, err := d.get(e.list)
	if err != nil {
		return nil, fmt.Errorf("object %v: %w", e.id, err)
	}
	n := d.log.format.digestSize()
	if len(b) != n*int((e.size()+sliceSize-1)/sliceSize) {
		return nil, fmt.Errorf("object %v: %w: slice list of %d bytes", e.id, ErrDamaged, len(b))
	}
	var list []digest
	for g := range slices.Chunk(b, n) {
		list = append(list, digest(g))
	}
	return list, nil
}

// read returns up to n bytes of an object from off, a multiple of sliceSize within it.
func (d *Dir) read(e entry, off, n uint32) ([]byte, error) {
	list, err := d.slicesOf(e)
	if err != nil {
		return nil, err
	}
	p := make([]byte, min(n, e.size()-off))
	for part := range slices.Chunk(p, sliceSize) {
		b, err := d.get(list[off/sliceSize])
		if err != nil {
			return nil, fmt.Errorf("object %v: %w", e.id, err)
		}
		if copy(part, b) < len(part) {
			return nil, fmt.Errorf("object %v: %w: slice of %d bytes", e.id, ErrDamaged, len(b))
		}
		off += sliceSize
	}
	return p, nil
}

// each calls f for the items, several at once. It stops at the first error, or when ctx
// ends. No call outlives it.
func each[T any](ctx context.Context, items []T, f func(T) error) error {
	for err := range remote.Ordered(slices.Values(items), width, f) {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
