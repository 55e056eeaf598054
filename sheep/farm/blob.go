package farm

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync"

	"sheepdog/sheep/farm/storage"
	"sheepdog/sheep/remote"
)

const (
	pieceSize = 4 << 20 // bytes of one request to the cluster; a multiple of the slice size
	width     = 16      // objects in transfer at once
)

func (g digest) path() string { return storage.BlobName(string(g)) }

// get returns a blob. The error matches ErrDamaged if it is missing or has changed.
func (a *Archive) get(ctx context.Context, g digest) ([]byte, error) {
	b, err := a.files.Get(ctx, g.path())
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, fmt.Errorf("%w: %s is missing", ErrDamaged, g.path())
	case err != nil:
		return nil, err
	case a.log.format.compressed():
		b, err = a.decoder.DecodeAll(b, nil)
	}
	if err != nil || a.log.format.sum(b) != g {
		return nil, fmt.Errorf("%w: %s does not match its digest", ErrDamaged, g.path())
	}
	return b, nil
}

// put stores a blob, which is durable after commit, and returns how many bytes it wrote.
// It compares an existing blob byte by byte: the file may be damaged, and a guest can
// write data whose SHA-1 collides.
func (a *Archive) put(ctx context.Context, b []byte) (g digest, written int, err error) {
	g = a.log.format.sum(b)
	switch old, err := a.get(ctx, g); {
	case err == nil && bytes.Equal(old, b):
		return g, 0, nil
	case err == nil:
		return "", 0, fmt.Errorf("%s: other data has the same digest", g.path())
	}
	if a.log.format.compressed() {
		b = a.encoder.EncodeAll(b, nil)
	}
	return g, len(b), a.files.Put(ctx, g.path(), b)
}

func (a *Archive) trunkOf(ctx context.Context, s Save) (trunk, error) {
	b, err := a.get(ctx, s.trunk)
	if err != nil {
		return nil, fmt.Errorf("save %q: %w", s.Tag, err)
	}
	return decodeTrunk(b, a.log.format)
}

// slicesOf returns the digests of an object's slices, in order.
func (a *Archive) slicesOf(ctx context.Context, e entry) ([]digest, error) {
	b, err := a.get(ctx, e.list)
	if err != nil {
		return nil, fmt.Errorf("object %v: %w", e.id, err)
	}
	n, sliceSize := a.log.format.digestSize(), a.log.format.sliceSize()
	if len(b) != n*int((e.size()+sliceSize-1)/sliceSize) {
		return nil, fmt.Errorf("object %v: %w: slice list of %d bytes", e.id, ErrDamaged, len(b))
	}
	var list []digest
	for g := range slices.Chunk(b, n) {
		list = append(list, digest(g))
	}
	return list, nil
}

// verify reads every blob of an object.
func (a *Archive) verify(ctx context.Context, e entry) error {
	list, err := a.slicesOf(ctx, e)
	if err != nil {
		return err
	}
	for _, g := range slices.Compact(list) { // most slices of an inode are zeroes
		if _, err := a.get(ctx, g); err != nil {
			return fmt.Errorf("object %v: %w", e.id, err)
		}
	}
	return nil
}

// read returns up to n bytes of an object from off, a multiple of pieceSize within it.
func (a *Archive) read(ctx context.Context, e entry, off, n uint32) ([]byte, error) {
	list, err := a.slicesOf(ctx, e)
	if err != nil {
		return nil, err
	}
	p := make([]byte, min(n, e.size()-off))
	sliceSize := a.log.format.sliceSize()
	for part := range slices.Chunk(p, int(sliceSize)) {
		b, err := a.get(ctx, list[off/sliceSize])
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

// A Progress learns how many bytes of a transfer are done. Its calls do not overlap. It
// may be nil.
type Progress func(done, total uint64)

// transfer is each for objects, with reports to p.
func transfer(ctx context.Context, entries []*entry, p Progress, f func(*entry) error) error {
	var mu sync.Mutex
	var done uint64
	total := sizeOf(entries)
	return each(ctx, entries, func(e *entry) error {
		if err := f(e); err != nil || p == nil {
			return err
		}
		mu.Lock()
		defer mu.Unlock()
		done += uint64(e.size())
		p(done, total)
		return nil
	})
}

func sizeOf(entries []*entry) (total uint64) {
	for _, e := range entries {
		total += uint64(e.size())
	}
	return total
}
