package plans

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/report"
)

// maxFailures is how many of the plans that were given up a node remembers.
const maxFailures = 32

// An activity holds what a node tells its operators about plans.
type activity struct {
	mu       sync.Mutex
	running  []*progress         // guarded by mu; oldest first
	failures []report.FailedPlan // guarded by mu; oldest first
}

// begin lists p until the caller calls end.
func (a *activity) begin(p *progress) (end func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.running = append(a.running, p)
	return func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		a.running = slices.DeleteFunc(a.running, func(other *progress) bool { return other == p })
	}
}

// plan has a plan executed, and returns its result. The wire has no room for the reason of a
// failure, so plan keeps it for the report if nodes were missing.
func (o *Operations) plan(ctx context.Context, scope sheep.Scope, kind uint8, payload []byte) ([]byte, error) {
	result, err := o.planner.Plan(ctx, scope, kind, payload)
	if errors.Is(err, sheep.ErrHalt) {
		var reason string // C's text says enough if a request was refused for lack of zones
		if stall, ok := errors.AsType[*sheep.StallError](err); ok {
			reason = stall.Reason
		}
		a := o.activity
		a.mu.Lock()
		defer a.mu.Unlock()
		a.failures = append(a.failures[max(0, len(a.failures)+1-maxFailures):],
			report.FailedPlan{Op: Name(kind), Name: scope.String(), Reason: reason})
	}
	return result, err
}

// Plans returns the plans that this node executes, and its latest ones that failed for lack of nodes.
func (o *Operations) Plans() report.Plans {
	a := o.activity
	a.mu.Lock()
	defer a.mu.Unlock()
	plans := report.Plans{Failed: slices.Clone(a.failures)}
	for _, p := range a.running {
		plans.Open = append(plans.Open, p.report())
	}
	return plans
}

func (p *progress) report() report.Plan {
	p.mu.Lock()
	defer p.mu.Unlock()
	r := report.Plan{Op: Name(p.task.Kind), Name: p.task.Scope.String(), Age: time.Since(p.began), Committed: p.committed}
	if len(p.waits) > 0 {
		w := p.waits[0]
		r.Object, r.WaitsFor, r.Waited = w.id, w.String(), time.Since(w.since)
	}
	return r
}

// Name returns a word for a kind of plan.
func Name(kind uint8) string {
	switch kind {
	case planNew, planCreate:
		return "create"
	case planDelete:
		return "delete"
	case planAttr:
		return "setattr"
	case planLookup:
		return "lookup"
	case planReclaim:
		return "reclaim"
	case planLabel:
		return "label"
	case planRename:
		return "rename"
	case planRenumber:
		return "renumber"
	}
	return "snapshot"
}
