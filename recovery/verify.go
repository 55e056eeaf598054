package recovery

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/replica"
	"sheepdog/sheep/replica/copies"
	"sheepdog/sheep/rpc/proto"
)

// The verification of a copy has five steps. The first four run under the object's lock.
//
//  1. Recall the changes in flight that this node has answered.
//  2. Ask every storing member for the state of its copy. A former holder may have the
//     only one.
//  3. Let chooseSource pick the authoritative copy, or say which absent node to wait for.
//  4. Keep, stamp, patch, replace or remove the local copy.
//  5. If no copy was up to date, wait until the rival holders have done the same (align.go).
//
// A node changes only its own copy. So several holders may verify one object at the same
// time.

// chunk is how much of an object is fetched at a time, in bytes.
const chunk = 1 << 20

// retryAfter is how long Verify waits for a member that did not answer, unless
// the membership changes before.
const retryAfter = 100 * time.Millisecond

// Verify implements replica.Verifier. It waits while a member does not answer, or while an
// absent node may have a newer copy.
//
// The error is a *sheep.StaleEpochError once ref.Epoch is over, and replica.ErrNotHolder
// if the object belongs elsewhere. With sheep.StaleReject it may return sheep.ErrStaleCopy
// instead of fetching the object.
func (r *Recoverer) Verify(ctx context.Context, ref sheep.Ref) error {
	r.learnPolicy(ref)
	switch {
	case ref.OnStale != sheep.StaleReject:
		return r.verifyUntilDone(ctx, ref, fetchNow)
	case r.Missing(ref):
		return missingError(ref)
	}
	return r.verifyUntilDone(ctx, ref, noFetch)
}

// errMissing says that this node has yet to fetch the object.
var errMissing = fmt.Errorf("%w: it is to be fetched", sheep.ErrStaleCopy)

func missingError(ref sheep.Ref) error {
	return fmt.Errorf("object %v in epoch %d: %w", ref.ID, ref.Epoch, errMissing)
}

func (r *Recoverer) verifyUntilDone(ctx context.Context, ref sheep.Ref, mode fetchMode) error {
	var logged bool
	for {
		if r.UpToDate(ref) {
			return nil
		}
		view, changed := r.current()
		if view == nil || int32(view.Epoch-ref.Epoch) < 0 {
			return nil // this node is behind; the gate makes the request wait
		}
		if view.Epoch != ref.Epoch {
			return &sheep.StaleEpochError{Sent: ref.Epoch, Current: view.Epoch}
		}
		err := r.holds(ref, view)
		if err == nil {
			_, err = r.verify(ctx, ref.ID, view, mode)
		}
		switch {
		case err == nil:
			continue
		case errors.Is(err, replica.ErrNotHolder), errors.Is(err, errMissing):
			return err
		case errors.Is(err, errNoCopy), errors.Is(err, sheep.ErrNoSpace):
			return err // no quick cure here; another holder may serve the request
		}
		if !logged {
			r.log.Warn("object is waiting for its copies", "oid", ref.ID, "epoch", view.Epoch, "err", err)
			logged = true
		}
		select {
		case <-changed:
		case <-time.After(retryAfter):
		case <-ctx.Done():
			return fmt.Errorf("verify object %v in epoch %d: %w: %v", ref.ID, view.Epoch, context.Cause(ctx), err)
		}
	}
}

// holds returns nil if this node is a holder of the object in view, or if view is
// outdated. The sender may know the object's policy before this node does; the error then
// is sheep.ErrAgain.
func (r *Recoverer) holds(ref sheep.Ref, view *cluster.View) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case r.view.Epoch != view.Epoch || r.holderLocked(ref.ID, view.Epoch):
		return nil
	case slices.ContainsFunc(view.Ring.Place(ref.ID, ref.Policy), func(i int) bool { return view.Nodes[i].Addr == r.self }):
		return fmt.Errorf("the policy of object %v is not known here yet: %w", ref.ID, sheep.ErrAgain)
	}
	return fmt.Errorf("object %v in epoch %d: %w", ref.ID, view.Epoch, replica.ErrNotHolder)
}

// current returns the latest view, or nil before the first one. The channel is closed at
// the next change.
func (r *Recoverer) current() (*cluster.View, <-chan struct{}) {
	changed := r.Changed() // first, so that no later view goes unnoticed
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.view, changed
}

// verify makes one attempt to bring the copy of id up to date, and returns the bytes
// fetched. With noFetch it returns errMissing instead of fetching, if writes can go on
// without this copy.
func (r *Recoverer) verify(ctx context.Context, id sheep.ObjectID, view *cluster.View, mode fetchMode) (fetched uint64, err error) {
	defer func() { r.waiting.noteAttempt(ctx, id, err) }()
	if err := r.gatherIntents(ctx, view); err != nil {
		return 0, err
	}
	if ref := r.ref(id, view.Epoch); ref.Policy.Erasure() {
		return r.verifyStrip(ctx, ref, view)
	}
	fetched, rivals, err := r.align(ctx, id, view, mode)
	if err == nil && len(rivals) > 0 {
		err = r.awaitRivals(ctx, id, view, rivals)
	}
	return fetched, err
}

// survey asks the members for the states of their copies of id.
func (r *Recoverer) survey(ctx context.Context, id sheep.ObjectID, view *cluster.View, members []sheep.Node) ([]candidate, error) {
	candidates := make([]candidate, len(members))
	errs := make([]error, len(members))
	var wg sync.WaitGroup
	for i, n := range members {
		wg.Go(func() {
			m, _ := view.MemberAt(n)
			candidates[i].joined = m.Joined
			candidates[i].State, errs[i] = r.askState(ctx, n, view, id)
		})
	}
	wg.Wait()
	suspectByVersion(candidates)
	return candidates, errors.Join(errs...)
}

// retryIfCurable turns errNoCopy into sheep.ErrAgain if a readable copy may still turn up.
func (r *Recoverer) retryIfCurable(ctx context.Context, id sheep.ObjectID, view *cluster.View, err error) error {
	if !errors.Is(err, errNoCopy) {
		return err
	}
	if r.readAgain(id) {
		return fmt.Errorf("object %v can be read here after all: %w", id, sheep.ErrAgain)
	}
	if away := r.absentHolder(ctx, id, view); away != "" {
		return fmt.Errorf("object %v: no copy can be read but perhaps that of %s, which is absent: %w", id, away, sheep.ErrAgain)
	}
	return err
}

// recall makes all gateways repeat their in-flight changes of id, if this node may have
// answered one. The copy is about to be replaced, and the source may not have that change
// yet.
func (r *Recoverer) recall(ctx context.Context, id sheep.ObjectID, view *cluster.View) error {
	if !r.Record(id).Answered {
		return nil
	}
	r.replica.Recall(id)
	errs := make([]error, len(view.Nodes))
	var wg sync.WaitGroup
	for i, n := range view.Nodes {
		if n.Addr != r.self {
			wg.Go(func() { errs[i] = r.peers.Recall(ctx, peerOf(view, n), view.Epoch, id) })
		}
	}
	wg.Wait()
	err := errors.Join(errs...)
	if err == nil {
		r.With(func(t *copies.Table) { t.SetAnswered(id, false) })
	}
	return err
}

// reconcile makes the local copy equal to the authoritative one. If the copies may have
// differed, the repair counts as a write of this epoch. Otherwise an absent node that lost
// writes could win a later comparison, once this node has restarted too.
func (r *Recoverer) reconcile(ctx context.Context, id sheep.ObjectID, view *cluster.View, members []sheep.Node, candidates []candidate, mode fetchMode) (fetched uint64, err error) {
	self := slices.IndexFunc(members, func(n sheep.Node) bool { return n.Addr == r.self })
	if slices.ContainsFunc(candidates, func(c candidate) bool { return r.unchangedCopy(candidates[self].State, c.State) }) {
		return 0, nil
	}
	if candidates[self].Exists {
		r.discountRemovals(id, candidates)
	}
	r.noteDepartures(ctx, view, members, candidates)
	r.discountStamps(ctx, view, members, candidates)
	v, err := chooseSource(candidates, self, view.Epoch, func(e sheep.Epoch, best candidate) string {
		if names := r.absent(ctx, view, e); names != "" && !r.unchanged(ctx, best, view, e, members, candidates) {
			return names
		}
		return ""
	})
	if err == nil && v.source < 0 && mayHaveVanished(r.store.Version(id), view.HealedEpoch, candidates) {
		if away := r.absentHolder(ctx, id, view); away != "" {
			err = fmt.Errorf("object %v: its new file is gone, and %s, which may have a copy, is absent: %w", id, away, sheep.ErrAgain)
		}
	}
	if err == nil && v.source >= 0 && losesWrites(view, candidates[v.source], candidates) {
		err = r.ReportLoss(ctx, id)
	}
	if err != nil {
		return 0, err
	}
	written := view.Epoch
	if v.source >= 0 && !v.stamp {
		written = candidates[v.source].Written
	}
	if !v.same && v.source >= 0 {
		fetched, err = r.catchUp(ctx, view, members[v.source], candidates[self], candidates[v.source], written, mode)
	} else {
		err = r.keep(ctx, id, view, v, written)
	}
	if err != nil && !errors.Is(err, errMissing) {
		r.With(func(t *copies.Table) { t.AbortResync(id) })
	}
	return fetched, err
}

// discountRemovals ignores the removals that this node's copy disproves. The node was
// complete in the last healed epoch, so it took every removal up to then. A member that
// claims such a removal has only lost its file, unless it knows the removal's version.
func (r *Recoverer) discountRemovals(id sheep.ObjectID, candidates []candidate) {
	var had sheep.Epoch
	r.With(func(t *copies.Table) { had = r.heldAllIn(t, id) })
	for i, c := range candidates {
		if c.Removed && c.Written <= had && !c.versioned() {
			candidates[i].Removed = false
		}
	}
}

// keep carries out a verdict that needs no fetch: it leaves, stamps or removes the local
// copy.
func (r *Recoverer) keep(ctx context.Context, id sheep.ObjectID, view *cluster.View, v verdict, written sheep.Epoch) error {
	changes, err := r.takeDirty(id, view.Epoch, false)
	switch {
	case err != nil:
		return err
	case len(changes) > 0:
		return fmt.Errorf("object %v has been written meanwhile: %w", id, sheep.ErrAgain)
	case v.removed != 0:
		return r.drop(ctx, id, v.removed)
	case v.stamp:
		return r.store.Stamp(ctx, id, written)
	}
	return nil
}

// inOrder returns the members of view: the holders of id as placement orders
// them, then the other nodes.
func (r *Recoverer) inOrder(id sheep.ObjectID, view *cluster.View) []sheep.Node {
	nodes := make([]sheep.Node, 0, len(view.Nodes))
	holders := view.Ring.Place(id, r.policy(id))
	for _, i := range holders {
		nodes = append(nodes, view.Nodes[i])
	}
	for i, n := range view.Nodes {
		if !slices.Contains(holders, i) && (view.Stores(n) || n.Addr == r.self) {
			nodes = append(nodes, n)
		}
	}
	return nodes
}

func (r *Recoverer) askState(ctx context.Context, n sheep.Node, view *cluster.View, id sheep.ObjectID) (replica.State, error) {
	if n.Addr == r.self {
		return r.State(id), nil
	}
	states, err := r.peers.Stat(ctx, peerOf(view, n), view.Epoch, []sheep.ObjectID{id})
	if err != nil {
		return replica.State{}, fmt.Errorf("state of object %v on %v: %w", id, n, err)
	}
	s := stateOf(states[0])
	if s.Busy {
		r.replica.NoteBusy()
	}
	return s, nil
}

// stateOf converts a copy's state from its wire form.
func stateOf(s proto.CopyState) replica.State {
	return replica.State{
		ID: s.ID, Written: s.WriteEpoch, UpToDateIn: s.UpToDateEpoch, Member: s.MemberEpoch,
		Skipped: s.SkippedEpoch, Version: s.Version,
		Exists:      s.Bits&proto.CopyExists != 0,
		Removed:     s.Bits&proto.CopyRemoved != 0,
		UpToDate:    s.Bits&proto.CopyUpToDate != 0,
		InIntentLog: s.Bits&proto.CopyIntent != 0,
		Flushed:     s.Bits&proto.CopyFlushed != 0,
		Dense:       s.Bits&proto.CopyDense != 0,
		Bad:         s.Bits&proto.CopyBad != 0,
		Busy:        s.Bits&proto.CopyBusy != 0,
	}
}
