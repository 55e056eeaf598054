package recovery

import (
	"context"
	"errors"
	"fmt"
	"io"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/copies"
	"sheepdog/sheep/store"
)

// A source is where an object is fetched from.
type source struct {
	sheep.Node
	upToDate bool // its copy is current, and takes all writes
}

// A fetchMode says whether a verification may fetch the object, and how urgently.
type fetchMode int

const (
	noFetch           fetchMode = iota
	fetchNow                    // a client or an operator waits
	fetchInBackground           // a nearly full disk refuses the copy
)

// fetch replaces this node's copy of id by that of another, and by what others
// change meanwhile.
func (r *Recoverer) fetch(ctx context.Context, from source, view *cluster.View, id sheep.ObjectID, written sheep.Epoch, mode fetchMode) error {
	f := fetching{Recoverer: r, from: from, view: view, ref: r.ref(id, view.Epoch)}
	if r.wasDirty(id) {
		written = view.Epoch // at the others it is
	}
	c := store.Copy{ID: id, Size: f.ref.Size, Epoch: written, LowPriority: mode == fetchInBackground}
	err := r.store.Install(ctx, c, func(w io.WriterAt) error { return f.fill(ctx, w) })
	if err == nil && written != view.Epoch && r.wasDirty(id) {
		err = r.store.Stamp(ctx, id, view.Epoch)
	}
	if f.remote == nil && errors.Is(err, sheep.ErrIO) {
		r.failed(err) // a disk that takes no new file is good for nothing
	}
	if err != nil {
		return fmt.Errorf("fetch object %v from %v: %w", id, from, err)
	}
	r.progress.fetched(f.ref.Size)
	r.log.Debug("fetched object", "oid", id, "node", from, "epoch", view.Epoch)
	return nil
}

// A fetching is an object on its way from another node.
type fetching struct {
	*Recoverer
	from   source
	view   *cluster.View
	ref    sheep.Ref
	buf    []byte
	remote error // the other's fault
}

// openRounds is how often changes are fetched while more of them are noted. Then
// writes have to wait.
const openRounds = 4

// fill writes the object into w, and what changes meanwhile.
func (f *fetching) fill(ctx context.Context, w io.WriterAt) error {
	f.buf = make([]byte, min(chunk, f.ref.Size))
	if f.from.upToDate {
		f.clearDirty(f.ref.ID) // it has them
	}
	err := f.copy(ctx, w, copies.Range{End: f.ref.Size})
	for round := 1; err == nil && round <= openRounds; round++ {
		var changes []copies.Range
		changes, err = f.takeDirty(f.ref.ID, f.view.Epoch, round == openRounds)
		if len(changes) == 0 {
			return err
		}
		for _, x := range changes {
			if err == nil && f.from.upToDate {
				err = f.copy(ctx, w, x)
			}
		}
		if err == nil {
			err = f.stillUpToDate(ctx)
		}
	}
	return err
}

// copy writes an extent of the object into w.
func (f *fetching) copy(ctx context.Context, w io.WriterAt, x copies.Range) error {
	for x.Off < x.End {
		p := f.buf[:min(uint32(len(f.buf)), x.End-x.Off)]
		if f.remote = f.peers.ReadAny(ctx, peer(f.view, f.from.Node), f.ref, p, x.Off); f.remote != nil {
			return f.remote
		}
		if _, err := w.WriteAt(p, int64(x.Off)); err != nil {
			return err
		}
		x.Off += uint32(len(p))
	}
	return nil
}

// stillUpToDate returns nil if the source has all changes that were noted before.
// One that has failed to make a change is not up to date from before it was noted.
func (f *fetching) stillUpToDate(ctx context.Context) error {
	s, err := f.askState(ctx, f.from.Node, f.view, f.ref.ID)
	if err == nil && !(f.from.upToDate && s.UpToDate) {
		err = fmt.Errorf("%w: others have changed it meanwhile", sheep.ErrAgain)
	}
	f.remote = err
	return err
}
