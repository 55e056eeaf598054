package trash

import (
	"context"
	"fmt"
	"slices"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/proto"
)

// A restore has up to copyWidth pieces of up to pieceSize bytes in memory.
const (
	copyWidth = 8
	pieceSize = 4 << 20
)

// probeTimeout bounds the read that looks for an object in the cluster. The cluster would wait for
// ever for an absent node that may have it.
const probeTimeout = 10 * time.Second

// An ObjectError says that an object of a deleted VDI cannot be read.
type ObjectError struct {
	ID  sheep.ObjectID
	Err error
}

func (e *ObjectError) Error() string { return fmt.Sprintf("read object %v: %v", e.ID, e.Err) }

// Unwrap returns the cause.
func (e *ObjectError) Unwrap() error { return e.Err }

// A Restore is a deletion of which all objects were found.
type Restore struct {
	deletion *Deletion
	ids      []sheep.ObjectID
}

// Prepare checks that the VDI can be restored. The error is ErrEmptied, or an *ObjectError if
// an object is neither in the trash nor readable in the cluster.
func (d *Deletion) Prepare(ctx context.Context) (*Restore, error) {
	if d.Header.Emptied() {
		return nil, ErrEmptied
	}
	if _, err := d.trash.load(ctx, d.Key.Family); err != nil {
		return nil, err
	}
	ids, err := d.Objects(ctx)
	if err != nil {
		return nil, fmt.Errorf("read the map: %w", err)
	}
	for err := range remote.Ordered(slices.Values(ids), width, func(id sheep.ObjectID) error {
		if len(d.trash.copies[proto.TrashKey{Family: d.Key.Family, ID: id}]) > 0 {
			return nil
		}
		ctx, cancel := context.WithTimeoutCause(ctx, probeTimeout, fmt.Errorf("no answer in %v", probeTimeout))
		defer cancel()
		err := d.readData(ctx, id, make([]byte, 1), 0)
		if err != nil && ctx.Err() != nil {
			return &ObjectError{id, context.Cause(ctx)}
		}
		return err
	}) {
		if err != nil {
			return nil, err
		}
	}
	return &Restore{d, ids}, nil
}

func (d *Deletion) readData(ctx context.Context, id sheep.ObjectID, p []byte, off uint32) error {
	if err := d.Read(ctx, sheep.Ref{ID: id}, p, off); err != nil {
		return &ObjectError{id, err}
	}
	return nil
}

// Size returns how many bytes Run copies at most.
func (r *Restore) Size() uint64 { return uint64(len(r.ids)) << r.deletion.Header.BlockShift }

// Run calls write concurrently with the content of the VDI, piece by piece. It omits holes. If
// it returns nil, write has had every other byte. It calls progress with the size of each
// finished piece.
func (r *Restore) Run(ctx context.Context, write func(p []byte, at uint64) error, progress func(n uint64)) error {
	h := &r.deletion.Header
	n := min(pieceSize, uint64(1)<<h.BlockShift)
	type piece struct {
		id  sheep.ObjectID
		off uint64
	}
	pieces := func(yield func(piece) bool) {
		for _, id := range r.ids {
			for off := uint64(0); off < 1<<h.BlockShift; off += n {
				if !yield(piece{id, off}) {
					return
				}
			}
		}
	}
	for err := range remote.Ordered(pieces, copyWidth, func(c piece) error {
		at := uint64(c.id.Index())<<h.BlockShift + c.off
		if at >= h.Size || ctx.Err() != nil {
			return context.Cause(ctx)
		}
		p := make([]byte, min(n, h.Size-at))
		if err := r.deletion.readData(ctx, c.id, p, uint32(c.off)); err != nil {
			return err
		}
		return write(p, at)
	}) {
		if err != nil {
			return err
		}
		progress(n)
	}
	return nil
}
