package recovery

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/replica/copies"
	"sheepdog/sheep/rpc/report"
)

// A bad copy may be the last one, or the last with some write. The node then has three ways out.
// It proves that the copy had no write of its own, so that the others do. Or it makes the copy
// readable without a loss. Or an operator decides to take a copy as it is.

// discountStamps lowers the write epoch of each bad copy that was only stamped since the best
// readable one was up to date. The other holders prove that, as they do for an absent node.
func (r *Recoverer) discountStamps(ctx context.Context, view *cluster.View, members []sheep.Node, candidates []candidate) {
	i := bestReadable(candidates)
	if i < 0 || !candidates[i].Exists {
		return
	}
	best, told := candidates[i], slices.Clone(candidates)
	for i := range candidates {
		c := &candidates[i]
		for c.Bad && c.Written > best.UpToDateIn && c.Written <= view.Epoch && r.unchanged(ctx, best, view, c.Written, members, told) {
			c.Written--
		}
	}
}

// readAgain reports whether a bad local copy can be read after all. It is the last resort
// when no node has a better copy: the I/O error may have been transient, or the disk may be back.
func (r *Recoverer) readAgain(id sheep.ObjectID) bool {
	if r.store.Bad(id) && !r.Record(id).Bad { // it has been bad since before the start
		r.MarkBad(id)
	}
	var due bool
	r.With(func(t *copies.Table) { due = t.TryReread(id, time.Now()) })
	if !due || r.store.Reinstate(id) != nil {
		return false
	}
	if _, err := r.store.Digest(id); err != nil {
		return false
	}
	r.markReadable(id)
	return true
}

func (r *Recoverer) markReadable(id sheep.ObjectID) {
	r.With(func(t *copies.Table) { t.MarkReadable(id) })
	r.Wake()
}

// A Salvager takes last copies as they are, when an operator says so.
type Salvager struct{ *Recoverer }

// Salvageable lists this node's copies and strips of the objects that no node can read. It
// leaves out the objects that wait for an absent node, unless the local copy is bad.
func (r Salvager) Salvageable(ctx context.Context, only sheep.VDIID) (report.Salvageable, error) {
	all := report.Salvageable{}
	for _, w := range r.Waiting() {
		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
		if (only == 0 || w.ID.VDI() == only) && len(all) < report.MaxDamaged && r.salvageable(w) {
			all = append(all, r.doubtful(w.ID))
		}
	}
	return all, nil
}

func (r Salvager) salvageable(w Waiting) bool {
	s := r.State(w.ID)
	if s.Bad {
		return sheep.IsAny(w.Err, errNoCopy, sheep.ErrAgain)
	}
	return s.Exists && errors.Is(w.Err, errNoCopy) && !r.policy(w.ID).Erasure() // an older strip fits no other
}

// doubtful describes the local copy of id. A readable one is older than a bad one of another node,
// and nobody knows where they differ.
func (r Salvager) doubtful(id sheep.ObjectID) report.Doubtful {
	ref := r.ref(id, 0)
	d := report.Doubtful{ID: id, Size: ref.Size}
	if !r.State(id).Bad {
		d.Doubts = d.Doubts.Add(0, uint64(ref.Size))
		return d
	}
	doubts, err := r.store.Doubts(id, ref.StoredSize())
	if err != nil {
		d.Problem = err.Error()
	}
	n := uint64(ref.Policy.Needed()) // a byte of a strip stands for so many of the object
	for _, doubt := range doubts {
		d.Doubts = d.Doubts.Add(doubt.Start*n, doubt.End*n)
	}
	return d
}

// Salvage takes a copy that Salvageable lists as it is. Verification then judges a copy that was
// bad like any other. One that was readable gets the current write epoch, and so replaces the others.
// The error is sheep.ErrInvalid for any other copy.
func (r Salvager) Salvage(ctx context.Context, id sheep.ObjectID) error {
	defer r.LockObject(id)()
	view, _ := r.current()
	w, waits := r.waiting.get(id)
	if !waits || !r.salvageable(w) {
		return fmt.Errorf("%w: object %v does not depend on this node's copy", sheep.ErrInvalid, id)
	}
	d := r.doubtful(id)
	if len(d.Doubts) > 0 {
		if err := r.ReportLoss(ctx, id); err != nil {
			return err
		}
	}
	var err error
	if r.State(id).Bad {
		err = r.store.Salvage(id, r.ref(id, 0).StoredSize())
	} else {
		err = r.store.Stamp(ctx, id, view.Epoch)
	}
	if err != nil {
		return err
	}
	r.log.Warn("an operator has taken a copy as it is", "oid", id, "doubts", d.Doubts)
	r.waiting.note(id, nil)
	r.markReadable(id)
	return nil
}
