package recovery

import (
	"context"
	"fmt"

	"golang.org/x/sync/errgroup"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/replica/copies"
)

// A write that had no answer may be in some copies only. Either version may win. But once
// a client has read one, the other must never win, even if the holder that served the read
// leaves. So the first holder serves its copy only when its rivals have the same content.
// This is the write-back phase of a read in the register of Attiya, Bar-Noy and Dolev.
//
// A holder aligns its own copy under the object's lock, and waits for its rivals without
// it. So holders may wait for each other at the same time.

// maxAligning bounds the objects for which this node waits for rivals. Their requests share
// a connection with the requests that they wait for, and must never fill it.
const maxAligning = 16

// Align implements replica.Verifier.
func (r *Recoverer) Align(ctx context.Context, ref sheep.Ref) error {
	r.learnPolicy(ref)
	id, e := ref.ID, ref.Epoch
	if ref.Policy.Width() == 0 { // from an earlier release
		ref = r.ref(id, e)
	}
	view, _ := r.current()
	switch {
	case view == nil || view.Epoch != e:
		return fmt.Errorf("align object %v after epoch %d: %w", id, e, sheep.ErrAgain)
	case ref.Policy.Erasure():
		return fmt.Errorf("align object %v: %w: it has strips, not copies", id, sheep.ErrInvalid)
	case r.Record(id).Aligned:
		return nil
	}
	if err := r.holds(ref, view); err != nil {
		return err
	}
	if err := r.gatherIntents(ctx, view); err != nil {
		return err
	}
	_, _, err := r.align(ctx, id, view, fetchNow)
	return err
}

// align makes the local copy equal to the authoritative one. If it returns no rivals and no
// error, the copy is verified.
func (r *Recoverer) align(ctx context.Context, id sheep.ObjectID, view *cluster.View, mode fetchMode) (fetched uint64, rivals []sheep.Node, err error) {
	defer r.LockObject(id)()
	if r.UpToDate(sheep.Ref{ID: id, Epoch: view.Epoch}) {
		return 0, nil, nil
	}
	if err := r.recall(ctx, id, view); err != nil {
		return 0, nil, err
	}
	members := r.inOrder(id, view)
	candidates, err := r.survey(ctx, id, view, members)
	if err == nil && !r.Record(id).Aligned {
		fetched, err = r.reconcile(ctx, id, view, members, candidates, mode)
	}
	if err != nil {
		return fetched, nil, r.retryIfCurable(ctx, id, view, err)
	}
	if undecided(candidates) {
		for i := range view.Ring.Place(id, r.policy(id)) { // the holders come first
			if c := candidates[i]; c.rival() && members[i].Addr != r.self {
				rivals = append(rivals, members[i])
			}
		}
	}
	if len(rivals) == 0 {
		r.MarkVerified(id, view.Epoch)
	} else {
		r.With(func(t *copies.Table) { t.MarkAligned(id, view.Epoch) })
	}
	return fetched, rivals, nil
}

// awaitRivals has the rivals align their copies, and then marks the local copy verified. A
// rival that can never do so, as with a full disk, does not keep the object from clients.
func (r *Recoverer) awaitRivals(ctx context.Context, id sheep.ObjectID, view *cluster.View, rivals []sheep.Node) error {
	if r.aligning.Acquire(ctx, 1) != nil {
		return context.Cause(ctx)
	}
	defer r.aligning.Release(1)
	var group errgroup.Group
	for _, n := range rivals {
		group.Go(func() error {
			err := r.peers.Align(ctx, peerOf(view, n), r.ref(id, view.Epoch))
			if sheep.IsAny(err, sheep.ErrNoSpace, sheep.ErrInvalid) {
				r.log.Warn("a copy may differ until its node has verified it", "oid", id, "err", err)
				return nil
			}
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return err
	}
	defer r.LockObject(id)()
	if r.Record(id).Aligned {
		r.MarkVerified(id, view.Epoch)
	}
	return nil
}
