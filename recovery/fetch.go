package recovery

import (
	"context"
	"errors"
	"fmt"
	"io"

	"sheepdog/sheep"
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

// fetch replaces this node's copy of id with the source's content, dirty ranges included.
// The new copy gets the write epoch written, or the current epoch if it had dirty ranges.
func (r *Recoverer) fetch(ctx context.Context, from source, view *cluster.View, id sheep.ObjectID, written sheep.Epoch, mode fetchMode) error {
	f := transfer{Recoverer: r, from: from, ref: r.ref(id, view.Epoch)}
	if r.wasDirty(id) {
		written = view.Epoch // as at the other holders
	}
	c := store.Copy{ID: id, Size: f.ref.Size, Epoch: written, Dense: from.dense, LowPriority: mode == fetchInBackground}
	err := r.store.Install(ctx, c, f.fill)
	if err == nil && written != view.Epoch && r.wasDirty(id) {
		err = r.store.Stamp(ctx, id, view.Epoch)
	}
	if f.remote == nil && errors.Is(err, sheep.ErrIO) {
		r.failed(err) // the local disk cannot create files
	}
	if err != nil {
		return fmt.Errorf("fetch object %v from %v: %w", id, from.name, err)
	}
	r.progress.fetched(f.ref.Size)
	r.log.Debug("fetched object", "oid", id, "node", from.name, "epoch", view.Epoch)
	return nil
}

// A transfer is one running fetch.
type transfer struct {
	*Recoverer
	from   source
	ref    sheep.Ref
	buf    []byte
	remote error // set if the source has failed, not the local disk
}

// resyncRounds bounds how often a fetch reads new dirty ranges. Writes wait during the
// last round, so that the fetch ends.
const resyncRounds = 4

// fill writes the object into w, and then its dirty ranges.
func (f *transfer) fill(w io.WriterAt) error {
	f.buf = make([]byte, min(chunk, f.ref.Size))
	if f.from.upToDate {
		f.With(func(t *copies.Table) { t.ClearDirty(f.ref.ID) }) // the source has these writes
	}
	err := f.copy(w, copies.Range{End: f.ref.Size})
	for round := 1; err == nil && round <= resyncRounds; round++ {
		var changes []copies.Range
		changes, err = f.takeDirty(f.ref.ID, f.ref.Epoch, round == resyncRounds)
		if len(changes) == 0 {
			return err
		}
		for _, x := range changes {
			if err == nil && f.from.upToDate {
				err = f.copy(w, x)
			}
		}
		if err == nil {
			err = f.checkSource()
		}
	}
	return err
}

// copy writes an extent of the object into w.
func (f *transfer) copy(w io.WriterAt, x copies.Range) error {
	for x.Off < x.End {
		p := f.buf[:min(uint32(len(f.buf)), x.End-x.Off)]
		if _, f.remote = f.from.ReadAt(p, int64(x.Off)); f.remote != nil {
			return f.remote
		}
		if _, err := w.WriteAt(p, int64(x.Off)); err != nil {
			return err
		}
		x.Off += uint32(len(p))
	}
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
