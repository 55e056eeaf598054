package recovery

import (
	"cmp"
	"errors"
	"slices"
	"sync"

	"sheepdog/sheep"
	"sheepdog/sheep/replica/copies"
	"sheepdog/sheep/rpc/report"
)

// A todo holds the schedule of the latest pass, for reports.
type todo struct {
	mu       sync.Mutex
	schedule // guarded by mu
}

func (t *todo) set(s schedule) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.schedule = s
}

func (t *todo) get() schedule {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.schedule
}

// Damage returns the objects that this node knows to be degraded, unrepaired or
// unreadable, the worst first. It asks no other node. The damage of a cluster is the union
// of all nodes' answers.
func (r *Recoverer) Damage() []report.Damaged {
	classes := make(map[sheep.ObjectID]report.DamageClass)
	view, _ := r.current()
	if view == nil {
		return nil
	}
	if !r.AllUpToDate(view.Epoch) {
		r.addUnverified(classes)
	}
	for _, w := range r.Waiting() {
		switch {
		case w.ID == unknown:
		case errors.Is(w.Err, errNoCopy), errors.Is(w.Err, sheep.ErrAgain):
			classes[w.ID] = report.Unreadable
		case errors.Is(w.Err, sheep.ErrNoSpace):
			classes[w.ID] = max(classes[w.ID], report.Degraded)
		default:
			classes[w.ID] = max(classes[w.ID], report.Unrepaired)
		}
	}
	all := make([]report.Damaged, 0, len(classes))
	for id, class := range classes {
		all = append(all, report.Damaged{ID: id, Class: class})
	}
	slices.SortFunc(all, func(a, b report.Damaged) int {
		return cmp.Or(cmp.Compare(b.Class, a.Class), cmp.Compare(a.ID, b.ID))
	})
	return all
}

// addUnverified adds the objects whose local copies are not up to date.
func (r *Recoverer) addUnverified(classes map[sheep.ObjectID]report.DamageClass) {
	s := r.todo.get()
	var open []sheep.ObjectID
	r.With(func(t *copies.Table) {
		for _, ids := range [][]sheep.ObjectID{s.now, s.later} {
			for _, id := range ids {
				if t.State(id) != copies.UpToDate {
					open = append(open, id)
				}
			}
		}
		for _, id := range t.Revoked() {
			if r.holder(id, r.view.Epoch) {
				classes[id] = report.Unrepaired
			}
		}
	})
	for _, id := range open {
		class := report.Degraded
		if r.store.Has(id) {
			class = report.Unrepaired // it may have missed writes
		}
		classes[id] = max(classes[id], class)
	}
}
