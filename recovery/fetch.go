package recovery

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"

	"sheepdog/sheep"
	"sheepdog/sheep/base/delta"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/replica"
	"sheepdog/sheep/replica/copies"
	"sheepdog/sheep/store"
)

// A fetch copies an object while clients may go on writing it at the other holders. This
// node answers such a write by recording its range as dirty. The fetch first reads the
// whole object, then the ranges that became dirty meanwhile, as a live migration does with
// memory.
//
// All of it goes into a temporary file. The old copy stays until the new one is whole and
// durable, so an interrupted fetch destroys nothing.

// A source supplies the bytes of an object that this node fetches.
type source struct {
	io.ReaderAt
	name  string // for logs and errors
	dense bool   // it has the space for all its bytes, and the new copy must too

	// upToDate says that the source takes every write, so that dirty ranges can be read
	// from it. stillUpToDate asks the source again.
	upToDate      bool
	stillUpToDate func() (bool, error)
}

// peerSource returns the copy of id on node n as a source. Its requests end with ctx.
func (r *Recoverer) peerSource(ctx context.Context, n sheep.Node, view *cluster.View, id sheep.ObjectID, state replica.State) source {
	to, ref := peerOf(view, n), r.ref(id, view.Epoch)
	return source{
		ReaderAt: fullReader(func(p []byte, off uint32) error { return r.peers.ReadAny(ctx, to, ref, p, off) }),
		name:     n.String(),
		dense:    state.Dense,
		upToDate: state.UpToDate,
		stillUpToDate: func() (bool, error) {
			s, err := r.askState(ctx, n, view, id)
			return s.UpToDate, err
		},
	}
}

// A fullReader is an io.ReaderAt that fills all of p or fails.
type fullReader func(p []byte, off uint32) error

func (read fullReader) ReadAt(p []byte, off int64) (int, error) {
	if err := read(p, uint32(off)); err != nil {
		return 0, err
	}
	return len(p), nil
}

// A fetchMode says whether a verification may fetch the object, and how urgently.
type fetchMode int

const (
	noFetch           fetchMode = iota
	fetchNow                    // a client or an operator waits
	fetchInBackground           // a nearly full disk refuses the copy
)

// A transfer is one running fetch or patch.
type transfer struct {
	*Recoverer
	from   source
	ref    sheep.Ref
	read   bool   // it has read something, if only zeroes
	bytes  uint64 // read from the source so far, without the blocks of zeroes, which do not travel
	remote error  // set if the source has failed, not the local disk
}

func (r *Recoverer) newTransfer(from source, view *cluster.View, id sheep.ObjectID) *transfer {
	return &transfer{Recoverer: r, from: from, ref: r.ref(id, view.Epoch)}
}

// begin precedes the first look at the source's content.
func (f *transfer) begin() {
	if f.from.upToDate {
		f.With(func(t *copies.Table) { t.ClearDirty(f.ref.ID) }) // the source has these writes
	}
}

// fetch replaces this node's copy with the source's content, dirty ranges included. The new copy
// gets the write epoch written, or the current epoch if it had dirty ranges.
func (f *transfer) fetch(ctx context.Context, written sheep.Epoch, mode fetchMode) error {
	id, now := f.ref.ID, f.ref.Epoch
	if f.wasDirty(id) {
		written = now // as at the other holders
	}
	c := store.Copy{ID: id, Size: f.ref.Size, Epoch: written, Dense: f.from.dense, LowPriority: mode == fetchInBackground}
	err := f.store.Install(ctx, c, func(w io.WriterAt) error { return f.fill(w, []delta.Range{{End: f.ref.Size}}) })
	if err == nil && written != now && f.wasDirty(id) {
		err = f.store.Stamp(ctx, id, now)
	}
	if f.remote == nil && errors.Is(err, sheep.ErrIO) {
		f.failed(err) // the local disk cannot create files
	}
	return f.end(err)
}

// end counts a transfer, or adds its names to the error.
func (f *transfer) end(err error) error {
	if err != nil {
		return fmt.Errorf("fetch object %v from %v: %w", f.ref.ID, f.from.name, err)
	}
	if f.read {
		f.progress.fetched(f.bytes)
		f.log.Debug("fetched object", "oid", f.ref.ID, "node", f.from.name, "epoch", f.ref.Epoch, "bytes", f.bytes)
	}
	return nil
}

// resyncRounds bounds how often a fetch reads new dirty ranges. Writes wait during the
// last round, so that the fetch ends.
const resyncRounds = 4

// fill writes the ranges of the object into w, and then its dirty ranges.
func (f *transfer) fill(w io.WriterAt, ranges []delta.Range) error {
	err := f.copy(w, ranges)
	for round := 1; err == nil && round <= resyncRounds; round++ {
		var changes []delta.Range
		changes, err = f.takeDirty(f.ref.ID, f.ref.Epoch, round == resyncRounds)
		if len(changes) == 0 {
			return err
		}
		if err == nil && f.from.upToDate {
			err = f.copy(w, changes)
		}
		if err == nil {
			err = f.checkSource()
		}
	}
	return err
}

// maxReads bounds the reads that one transfer has in flight.
const maxReads = 64

// copy writes ranges of the object into w, in order. It reads many small ranges at the same time.
func (f *transfer) copy(w io.WriterAt, ranges []delta.Range) error {
	for ranges = slices.Clone(ranges); len(ranges) > 0; {
		var batch []delta.Range
		size := uint32(0)
		for len(ranges) > 0 && size < chunk && len(batch) < maxReads {
			x := &ranges[0]
			n := min(chunk-size, x.End-x.Off)
			batch, size = append(batch, delta.Range{Off: x.Off, End: x.Off + n}), size+n
			if x.Off += n; x.Off == x.End {
				ranges = ranges[1:]
			}
		}
		if err := f.copyBatch(w, batch, size); err != nil {
			return err
		}
	}
	return nil
}

var chunks = sync.Pool{New: func() any { return new([chunk]byte) }}

// copyBatch is copy for ranges of size bytes in all.
func (f *transfer) copyBatch(w io.WriterAt, batch []delta.Range, size uint32) error {
	buf := chunks.Get().(*[chunk]byte)
	defer chunks.Put(buf)
	var reads errgroup.Group
	pieces, rest := make([][]byte, len(batch)), buf[:size]
	for i, x := range batch {
		pieces[i], rest = rest[:x.End-x.Off:x.End-x.Off], rest[x.End-x.Off:]
		reads.Go(func() error {
			_, err := f.from.ReadAt(pieces[i], int64(x.Off))
			return err
		})
	}
	if f.remote = reads.Wait(); f.remote != nil {
		return f.remote
	}
	for i, x := range batch {
		if _, err := w.WriteAt(pieces[i], int64(x.Off)); err != nil {
			return err
		}
	}
	f.read, f.bytes = true, f.bytes+uint64(delta.DataSize(buf[:size]))
	return nil
}

// checkSource returns nil if the source had all dirty ranges that were read from it. A
// holder that fails a write loses its state before the range is marked dirty here. So it
// is enough that the source is still up to date.
func (f *transfer) checkSource() error {
	still, err := f.from.stillUpToDate()
	if err == nil && !(f.from.upToDate && still) {
		err = fmt.Errorf("%w: others have changed it meanwhile", sheep.ErrAgain)
	}
	f.remote = err
	return err
}
