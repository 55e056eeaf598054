package recovery

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"sheepdog/sheep"
)

// maxWaiting bounds the entries of a waitList.
const maxWaiting = 10_000

// unknown stands in a waitList for the objects that may be on absent nodes only.
const unknown = sheep.ObjectID(0)

// A Waiting is an object whose local copy cannot be verified yet. The ID 0 stands for all
// objects that may exist only on absent nodes.
type Waiting struct {
	ID    sheep.ObjectID
	Since time.Time
	Err   error // of the last attempt
}

// A waitList holds the objects whose last verification has failed. It serves only reports,
// so a full list may omit objects: the next pass tries them all the same.
type waitList struct {
	mu  sync.Mutex
	all map[sheep.ObjectID]Waiting // guarded by mu
}

// note records the result of an attempt to verify id.
func (l *waitList) note(id sheep.ObjectID, err error) {
	var stale *sheep.StaleEpochError
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case err == nil:
		delete(l.all, id)
	case errors.Is(err, errMissing):
	case errors.As(err, &stale), errors.Is(err, context.Canceled), errors.Is(err, sheep.ErrShutdown):
		// An interrupted attempt says nothing about the object.
	default:
		w, ok := l.all[id]
		if !ok && len(l.all) >= maxWaiting {
			return
		}
		if !ok {
			w = Waiting{ID: id, Since: time.Now()}
		}
		if l.all == nil {
			l.all = make(map[sheep.ObjectID]Waiting)
		}
		w.Err = err
		l.all[id] = w
	}
}

// noteAttempt is note, but ignores an attempt that its caller has cancelled. The cause may
// be the error of another object of the same request.
func (l *waitList) noteAttempt(ctx context.Context, id sheep.ObjectID, err error) {
	if ctx.Err() != context.Canceled || !errors.Is(err, context.Cause(ctx)) {
		l.note(id, err)
	}
}

func (l *waitList) get(id sheep.ObjectID) (Waiting, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	w, ok := l.all[id]
	return w, ok
}

// keep forgets all but ids, which are ascending.
func (l *waitList) keep(ids []sheep.ObjectID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	maps.DeleteFunc(l.all, func(id sheep.ObjectID, _ Waiting) bool {
		_, found := slices.BinarySearch(ids, id)
		return !found && id != unknown
	})
}

// clear forgets all.
func (l *waitList) clear() {
	l.mu.Lock()
	defer l.mu.Unlock()
	clear(l.all)
}

// Waiting returns the objects whose local copies cannot be verified yet. The entry with ID
// 0 comes first, then the longest wait.
func (r *Recoverer) Waiting() []Waiting {
	r.waiting.mu.Lock()
	all := slices.Collect(maps.Values(r.waiting.all))
	r.waiting.mu.Unlock()
	slices.SortFunc(all, func(a, b Waiting) int {
		return cmp.Or(cmp.Compare(min(a.ID, 1), min(b.ID, 1)), a.Since.Compare(b.Since), cmp.Compare(a.ID, b.ID))
	})
	return all
}
