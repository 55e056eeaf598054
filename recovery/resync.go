package recovery

import (
	"context"
	"errors"
	"sync"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/base/delta"
	"sheepdog/sheep/replica/copies"
)

// startResync reports whether writes may go on while this node fetches the object in epoch
// e. They may not if the old copy was written in e: after a crash it would pass for one
// that has them.
func (r *Recoverer) startResync(id sheep.ObjectID, e sheep.Epoch) (started bool) {
	info, err := r.store.Stat(id)
	exists := !errors.Is(err, sheep.ErrNoObject)
	if exists && (err != nil || info.WriteEpoch >= e) {
		return false
	}
	r.With(func(t *copies.Table) { started = t.StartResync(id, e, exists) })
	return started
}

func (r *Recoverer) wasDirty(id sheep.ObjectID) (dirty bool) {
	r.With(func(t *copies.Table) { dirty = t.WasDirty(id) })
	return dirty
}

func (r *Recoverer) takeDirty(id sheep.ObjectID, e sheep.Epoch, last bool) (dirty []delta.Range, err error) {
	r.With(func(t *copies.Table) { dirty, err = t.TakeDirty(id, e, last) })
	return dirty, err
}

// resync fetches the objects that have dirty ranges, until ctx ends. They are urgent:
// their latest writes have one copy too few.
func (r *runner) resync(ctx context.Context) {
	for {
		id, err := r.resyncQueue.next(ctx)
		if err != nil {
			return
		}
		view, changed := r.current()
		if r.holds(sheep.Ref{ID: id, Policy: r.policy(id)}, view) != nil {
			continue // a new epoch has moved the object away
		}
		if err := r.throttled(ctx, view, id, func() error {
			_, err := r.verify(ctx, id, view, fetchInBackground)
			return err
		}); err == nil {
			continue
		}
		r.resyncQueue.add(id)
		select {
		case <-changed:
		case <-time.After(retryPass):
		case <-ctx.Done():
		}
	}
}

// A queue is a FIFO of objects without duplicates, for one consumer.
type queue struct {
	mu    sync.Mutex
	order []sheep.ObjectID        // guarded by mu
	in    map[sheep.ObjectID]bool // guarded by mu
	ready chan struct{}           // buffered; signals a new entry
}

func newQueue() *queue {
	return &queue{in: make(map[sheep.ObjectID]bool), ready: make(chan struct{}, 1)}
}

func (q *queue) add(id sheep.ObjectID) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.in[id] {
		return
	}
	q.in[id] = true
	q.order = append(q.order, id)
	select {
	case q.ready <- struct{}{}:
	default:
	}
}

// next waits for the next object, or until ctx ends.
func (q *queue) next(ctx context.Context) (sheep.ObjectID, error) {
	for ctx.Err() == nil {
		if id, ok := q.take(); ok {
			return id, nil
		}
		select {
		case <-q.ready:
		case <-ctx.Done():
		}
	}
	return 0, context.Cause(ctx)
}

func (q *queue) take() (id sheep.ObjectID, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.order) == 0 {
		return 0, false
	}
	id, q.order = q.order[0], q.order[1:]
	delete(q.in, id)
	return id, true
}
