package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/replica/copies"
)

// Recovery pulls: each node fetches what it should hold, and no node coordinates the
// others. A pass lists the objects of all members (listing.go), keeps those that placement
// gives this node, and verifies them.
//
// The pass keeps no cursor. The table of copies says what is done, so a new epoch or an
// error just starts another pass. A request does not wait for the pass to reach its
// object; it calls Verify.

// workers is how many objects a pass verifies at a time.
const workers = 4

// page is how many object ids are asked for at a time.
const page = 4096

// A deferredNote is the last log line about deferred objects. A pass does not repeat it.
type deferredNote struct {
	epoch   sheep.Epoch
	objects int
}

// retryPass is the wait before a failed pass or resync starts again.
const retryPass = time.Second

// Run runs the resync queue, and a pass after every change, until ctx ends. None of its
// goroutines outlives it. It logs and repeats a failed pass, and always returns nil.
func (r *Recoverer) Run(ctx context.Context) error { return (&runner{Recoverer: r}).run(ctx) }

// A runner does the work that no request has asked for: passes, resyncs and purges.
type runner struct {
	*Recoverer

	// Of the goroutine that makes the passes.
	logged   deferredNote
	declared sheep.Epoch // the last complete epoch that store and cluster have recorded
	purged   sheep.Epoch // surplus copies of this epoch are gone
}

func (r *runner) run(ctx context.Context) error {
	var other sync.WaitGroup
	defer other.Wait()
	other.Go(func() { r.resync(ctx) })
	other.Go(func() { r.watchDisks(ctx) })
	for {
		view, changed := r.current()
		var again <-chan time.Time
		if view != nil && view.Status == cluster.OK && view.Epoch != 0 {
			recheck, err := r.pass(ctx, view)
			if err != nil {
				r.log.Info("recovery is not complete", "epoch", view.Epoch, "err", err)
				recheck = retryPass
			}
			if recheck < cluster.NoEnd {
				again = time.After(recheck)
			}
		}
		select {
		case <-again:
		case <-changed:
		case <-ctx.Done():
			return nil
		}
	}
}

// Throttle returns the limit of the background pass.
func (r *Recoverer) Throttle() Throttle { return r.budget.get() }

// SetThrottle limits the background pass from now on. The limit applies neither to the
// objects that requests wait for, nor to the resync queue.
func (r *Recoverer) SetThrottle(t Throttle) { r.budget.set(t) }

// pass verifies every object that this node should hold in the epoch of view, and declares
// the node complete. If it defers objects, the node is not complete, and the next pass is
// due after recheck. A request for a deferred object still verifies it at once.
func (r *runner) pass(ctx context.Context, view *cluster.View) (recheck time.Duration, err error) {
	if err := errors.Join(r.forgetVDIs(ctx), r.gatherIntents(ctx, view)); err != nil {
		return 0, err
	}
	if r.AllUpToDate(view.Epoch) && r.declared == view.Epoch {
		r.progress.end()
		return cluster.NoEnd, r.purge(ctx, view)
	}
	if view.RecoveryDisabled {
		return cluster.NoEnd, r.purge(ctx, view)
	}
	ids, listed, err := r.candidates(ctx, view)
	if err != nil {
		return 0, err
	}
	unsettled := r.awaitPlans(ids) // first, so that wanted knows the policies of all others
	ids = r.wanted(view, ids)
	r.waiting.keep(ids)
	unverified := r.verifyInBulk(ctx, view, r.unverified(view, ids))
	s, err := r.plan(ctx, view, unverified)
	if err != nil {
		return 0, err
	}
	known := r.allKnown(ctx, view)
	r.waiting.note(unknown, known)
	total := len(ids)
	if !listed {
		total = max(total, r.store.Len())
	}
	r.begin(total, s)
	r.todo.set(s)
	if known == nil {
		r.progress.blockedIn.Store(0)
	}
	err = r.verifyAll(ctx, view, s.now)
	if known != nil && len(s.later) == 0 {
		r.progress.blockedIn.Store(uint32(view.Epoch))
	}
	if err := cmp.Or(err, unsettled); err != nil {
		return 0, err
	}
	if len(s.later) > 0 {
		if known == nil {
			r.deferObjects(view, s.later)
		}
		if logged := (deferredNote{view.Epoch, len(s.later)}); logged != r.logged {
			r.logged = logged
			r.log.Info("recovery waits for absent nodes", "epoch", view.Epoch, "objects", len(s.later), "left", s.recheck.Round(time.Second))
		}
		return s.recheck, nil
	}
	if known != nil {
		return 0, known
	}
	if err := r.purgeBad(ctx, view); err != nil {
		return 0, err
	}
	if err := r.declareComplete(ctx, view); err != nil {
		return 0, err
	}
	r.progress.end()
	return cluster.NoEnd, nil
}

// unverified returns the ids whose local copies are not up to date.
func (r *runner) unverified(view *cluster.View, ids []sheep.ObjectID) []sheep.ObjectID {
	var unverified []sheep.ObjectID
	for part := range slices.Chunk(ids, page) { // requests wait for the same lock
		r.With(func(t *copies.Table) {
			for _, id := range part {
				if r.view.Epoch != view.Epoch || t.State(id) != copies.UpToDate {
					unverified = append(unverified, id)
				}
			}
		})
	}
	return unverified
}

// AllKnown returns nil if every object has a copy on some member. An object that no member
// has then does not exist.
func (r *Recoverer) AllKnown(ctx context.Context) error {
	view, _ := r.current()
	if view == nil {
		return sheep.ErrWaitForJoin
	}
	return r.allKnown(ctx, view)
}

// allKnown is AllKnown for a view.
func (r *Recoverer) allKnown(ctx context.Context, view *cluster.View) error {
	var epochs [][]sheep.Node
	for e := max(view.HealedEpoch, view.ForcedEpoch, 1); e < view.Epoch; e++ {
		nodes := r.nodesOf(ctx, view, e)
		if nodes == nil {
			return fmt.Errorf("nobody knows the members of epoch %d: %w", e, sheep.ErrAgain)
		}
		epochs = append(epochs, nodes)
	}
	return accounted(epochs, view.Nodes, r.fewestCopies())
}

// fewestCopies returns the smallest width of any policy in use.
func (r *Recoverer) fewestCopies() int {
	fewest := r.policy(sheep.AttrObject(0, 0)).Width()
	for _, v := range r.cluster.VDIs() {
		fewest = min(fewest, v.Policy.Width())
	}
	if untold := r.cluster.UnknownVDICopies(); untold != 0 {
		fewest = min(fewest, untold)
	}
	return fewest
}

// gatherIntents reads the intent logs of all members after a departure, and marks their
// objects unverified. A write of the departed member may have reached only some copies of
// these. Every request needs that after a departure, so one of them reads the logs for all.
func (r *Recoverer) gatherIntents(ctx context.Context, view *cluster.View) error {
	if r.gathering.Acquire(ctx, 1) != nil {
		return context.Cause(ctx)
	}
	defer r.gathering.Release(1)
	var departed sheep.Epoch
	r.With(func(t *copies.Table) { departed = t.Departed() })
	if departed == 0 {
		return nil
	}
	own, err := r.replica.Intents(ctx, view.Epoch) // waits for the writes of older epochs
	if err != nil {
		return fmt.Errorf("intents of this node: %w", err)
	}
	var others []sheep.ObjectID
	for _, n := range view.Nodes {
		if n.Addr == r.self || !view.Stores(n) {
			continue
		}
		ids, err := r.peers.Intents(ctx, peerOf(view, n), view.Epoch)
		if err != nil {
			return fmt.Errorf("intents of %v: %w", n, err)
		}
		others = append(others, ids...)
	}
	own, others = r.mayDiffer(view, departed, own), r.mayDiffer(view, departed, others)
	var marked bool
	r.With(func(t *copies.Table) { marked = t.MarkIntents(view.Epoch, own, others) })
	if marked {
		r.Wake()
	}
	return nil
}

// verifyAll verifies ids, several at a time. It goes on after a failure, and returns the
// first one.
func (r *runner) verifyAll(ctx context.Context, view *cluster.View, ids []sheep.ObjectID) error {
	work := make(chan sheep.ObjectID)
	var (
		wg    sync.WaitGroup
		mu    sync.Mutex
		first error // guarded by mu
	)
	for range workers {
		wg.Go(func() {
			for id := range work {
				size := uint64(r.ref(id, 0).StoredSize())
				err := r.throttled(ctx, view, id, func() error {
					n, err := r.verify(ctx, id, view, fetchInBackground)
					r.budget.refund(size - min(n, size))
					return err
				})
				mu.Lock()
				if first == nil {
					first = err
				}
				mu.Unlock()
				r.progress.step(err == nil, uint32(size))
			}
		})
	}
	err := r.feed(ctx, view, ids, work)
	close(work)
	wg.Wait()
	return errors.Join(err, first)
}

// feed hands ids to the workers, no faster than the budget allows, until the
// epoch is over.
func (r *runner) feed(ctx context.Context, view *cluster.View, ids []sheep.ObjectID, work chan<- sheep.ObjectID) error {
	for i, id := range ids {
		if err := r.await(ctx, view, id); err != nil {
			return fmt.Errorf("interrupted after %d of %d objects: %w", i, len(ids), err)
		}
		select {
		case work <- id:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

// await returns nil when the budget allows the object. It returns sheep.ErrAgain when a
// new view outdates the schedule.
func (r *runner) await(ctx context.Context, view *cluster.View, id sheep.ObjectID) error {
	for claim := true; ; {
		now, changed := r.current()
		if now.Epoch != view.Epoch || now.RecoveryDisabled || !slices.Equal(now.Absences, view.Absences) {
			return sheep.ErrAgain
		}
		if claim {
			r.budget.claim(uint64(r.ref(id, 0).StoredSize()))
			claim = false
		}
		delay, reset, refunded := r.budget.due()
		if delay <= 0 {
			return nil
		}
		timer := time.NewTimer(delay)
		select {
		case <-timer.C:
		case <-reset:
			claim = true
		case <-refunded:
		case <-changed:
		case <-ctx.Done():
			timer.Stop()
			return context.Cause(ctx)
		}
		timer.Stop()
	}
}

// declareComplete records that every copy is up to date in the epoch of view. The copies
// become durable first, then the store's record. The cluster hears it last, because other
// nodes then purge their copies.
func (r *runner) declareComplete(ctx context.Context, view *cluster.View) error {
	if err := r.store.FlushAll(ctx); err != nil {
		return fmt.Errorf("make recovered objects durable: %w", err)
	}
	if err := r.MarkComplete(view.Epoch); err != nil {
		return err
	}
	r.forgetBefore(view.Epoch)
	if err := r.store.SetComplete(view.Epoch); err != nil {
		return fmt.Errorf("record that epoch %d is complete: %w", view.Epoch, err)
	}
	p := r.progress.read(time.Now())
	r.log.Info("every copy of this node is up to date", "epoch", view.Epoch, "fetched", p.Objects, "bytes", p.Bytes)
	if err := r.cluster.MarkComplete(ctx, view.Epoch); err != nil {
		return fmt.Errorf("tell the cluster that epoch %d is complete: %w", view.Epoch, err)
	}
	r.declared = view.Epoch
	return nil
}
