package recovery

import (
	"context"
	"errors"
	"fmt"

	"sheepdog/sheep"
	"sheepdog/sheep/base/delta"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/replica/copies"
)

// A patch is a fetch of the differing blocks alone, into the old copy. These rules keep a
// half-patched copy from passing for a current one:
//
//   - Only a copy of an older epoch is patched, in a store that is not complete for this one.
//   - The blocks leave the write epoch as it is. The patch raises it when they are all durable.
//   - The first block waits until the intent log names the object. So the copy is compared after a
//     crash, and its record has the same effect until then.
//
// Every block of such a copy is the old one or the source's. That would not do for a tree, so
// metadata is never patched.

// catchUp makes the local copy equal to that of the node n, which is authoritative, and gives it
// the write epoch written. It returns the bytes fetched.
func (r *Recoverer) catchUp(ctx context.Context, view *cluster.View, n sheep.Node, mine, its candidate, written sheep.Epoch, mode fetchMode) (uint64, error) {
	id := mine.ID
	f := r.newTransfer(r.peerSource(ctx, n, view, id, its.State), view, id)
	postpone := func() bool { return r.startResync(id, view.Epoch) && mode == noFetch }
	if its.UpToDate && postpone() { // no client waits for a comparison
		return 0, missingError(f.ref)
	}
	f.begin()
	preallocated := its.Dense && !mine.Dense && mine.Written != its.Written // no digest shows that
	if mine.Exists && !mine.Bad && !preallocated {
		differences, err := r.compare(ctx, peerOf(view, n), view, id)
		switch patchable := r.patchable(view, id); {
		case errors.Is(err, errUnreadable):
		case err != nil:
			return 0, err
		case patchable && (len(differences) == 0 || r.startResync(id, view.Epoch)):
			err = f.patch(ctx, differences, written)
			return f.bytes, err
		case len(differences) == 0 && !r.wasDirty(id):
			return 0, r.keep(ctx, id, view, verdict{stamp: true}, written)
		}
	}
	if postpone() {
		return 0, missingError(f.ref)
	}
	err := f.fetch(ctx, written, mode)
	return f.bytes, err
}

// patchable reports whether a good copy of id may be patched.
func (r *Recoverer) patchable(view *cluster.View, id sheep.ObjectID) bool {
	return !id.Metadata() && view.Level >= cluster.LevelBlocks && !r.policy(id).Erasure()
}

// throttled runs a verification of id as background work. Patches must keep up with the clients:
// each write to a copy that still lags makes its patch larger.
func (r *runner) throttled(ctx context.Context, view *cluster.View, id sheep.ObjectID, verify func() error) error {
	if r.patchable(view, id) && r.Summary(id).Exists {
		return r.replica.Paced(ctx, verify)
	}
	return r.replica.Background(ctx, verify)
}

// patch writes the source's bytes of the ranges, and of the dirty ones, into the local copy.
func (f *transfer) patch(ctx context.Context, ranges []delta.Range, written sheep.Epoch) error {
	err := f.fill(inPlace{f}, ranges)
	if f.wasDirty(f.ref.ID) {
		written = f.ref.Epoch // as at the other holders
	}
	if err == nil {
		err = f.store.Stamp(ctx, f.ref.ID, written)
	}
	if f.remote == nil && errors.Is(err, sheep.ErrIO) {
		f.MarkBad(f.ref.ID) // the next attempt makes a new file
		err = fmt.Errorf("%w: %v", sheep.ErrAgain, err)
	}
	return f.end(err)
}

// holeSize is the smallest hole of a file, in bytes.
const holeSize = 4 << 10

// inPlace writes into the local copy of a transfer.
type inPlace struct{ *transfer }

func (f inPlace) WriteAt(p []byte, off int64) (int, error) {
	f.With(func(t *copies.Table) { t.MarkPatched(f.ref.ID) })
	writes := []sheep.Write{{Off: uint32(off), Data: p}}
	if !f.from.dense {
		writes = delta.Sparse(p, uint32(off), holeSize)
	}
	for _, w := range writes {
		if _, err := f.store.Write(f.ref.ID, f.ref.Size, 0, &w); err != nil { // epoch 0 raises none
			return 0, err
		}
	}
	return len(p), nil
}
