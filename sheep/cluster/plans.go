package cluster

import (
	"context"
	"errors"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/base/wait"
	"sheepdog/sheep/cluster/internal/state"
)

// Plans is the part of a Cluster that logs cluster operations, and runs those whose turn this node has.
type Plans struct {
	*core
	executor Executor // set once
	owners   *Owners  // set once

	running map[uint64]context.CancelCauseFunc // by the index of the plan; of the apply goroutine
}

// Plan logs a plan, waits for its execution, and returns the executor's result. This node
// is the executor unless it loses its turn. If ctx ends first, the plan may still run. The error
// is sheep.ErrHalt if the plan would have to wait for a stuck one.
//
// If all members die while a plan is open, the restarted cluster finishes it, provided
// that the driver's log has survived.
func (p *Plans) Plan(ctx context.Context, scope sheep.Scope, kind uint8, payload []byte) ([]byte, error) {
	if p.view.Load().Level < state.LevelScopes {
		scope = sheep.Scope{}
	}
	out, err := p.propose(ctx, state.PlanMsg{Kind: kind, Payload: payload, Scope: scope})
	return out.result, err
}

// Len returns how many plans are being executed or wait for their turn.
func (p *Plans) Len() int {
	p.mu.RLock()
	defer p.mu.RUnlock()
	return p.state.PlanCount()
}

// Queued returns the plans of this node that have a scope and have not begun, oldest first.
func (p *Plans) Queued() []QueuedPlan {
	p.mu.RLock()
	defer p.mu.RUnlock()
	return p.state.QueuedPlans(p.inc)
}

// start runs an open plan if this node is its executor.
func (p *Plans) start(t state.Assignment) {
	p.end(t.Index)
	if t.Executor != p.inc {
		return
	}
	ctx, cancel := context.WithCancelCause(p.ctx)
	p.running[t.Index] = cancel
	p.wg.Go(func() {
		defer cancel(nil)
		p.execute(ctx, t)
	})
}

// end cancels this node's execution of a plan, if there is one.
func (p *Plans) end(index uint64) {
	if cancel := p.running[index]; cancel != nil {
		cancel(errTurnOver)
		delete(p.running, index)
	}
}

// planPause lies between two executions of a plan on one node.
const planPause = 100 * time.Millisecond

// execute runs a plan and logs its end. A lapsed lease does not fail the plan, which may
// be half done. This node or the next executor runs it again.
func (p *Plans) execute(ctx context.Context, next state.Assignment) {
	for {
		t, err := p.newTurn(next)
		if err != nil {
			return
		}
		result, changes, err := p.executor.Execute(ctx, t)
		if ctx.Err() == nil && !sheep.IsAny(err, sheep.ErrCluster, state.ErrTaken) {
			p.finish(ctx, t, result, changes, err)
			return
		}
		next.Retry = next.Retry || !errors.Is(err, state.ErrTaken)
		if wait.Sleep(ctx, planPause) != nil {
			return
		}
	}
}

// newTurn returns the Turn for one execution of t.
func (p *Plans) newTurn(t state.Assignment) (*Turn, error) {
	p.mu.RLock()
	defer p.mu.RUnlock()
	progress, err := p.state.Progress(p.inc, t.Index)
	if err != nil {
		return nil, err
	}
	return &Turn{
		Index: t.Index, Kind: t.Kind, Payload: t.Payload, Scope: progress.Scope, Retry: t.Retry,
		Committed: progress.Committed || t.Retry && progress.Scope == sheep.Scope{}, // the log lacks the commit of a plan without a scope
		Frozen:    progress.Frozen, Reserved: progress.Reserved,
		plans: p, generations: map[sheep.VDIID]sheep.Generation{},
	}, nil
}

// finish logs the end of a plan.
func (p *Plans) finish(ctx context.Context, t *Turn, result []byte, changes []sheep.VDIChange, err error) {
	p.proposals.keepError(t.Index, err)
	for i := range changes {
		if p.view.Load().Level < LevelOrders {
			changes[i].Disk = 0 // the previous release cannot read it
		}
	}
	msg := state.DoneMsg{Plan: t.Index, Result: result, Changes: changes}
	if err != nil {
		msg.Fail = failText(err)
	}
	_, perr := p.propose(ctx, msg)
	if perr == nil || ctx.Err() != nil {
		return
	}
	// The log has refused the result. The plan must end anyway, or it would block the
	// queue.
	p.proposals.keepError(t.Index, perr)
	if _, perr := p.propose(ctx, state.DoneMsg{Plan: t.Index, Fail: failText(perr)}); perr != nil && ctx.Err() == nil {
		p.log.Error("log the end of a plan", "plan", t.Index, "err", perr)
	}
}

// maxReason bounds the texts that the log keeps of a plan, in bytes.
const maxReason = 1000

// failText returns what the log keeps of an error.
func failText(err error) string {
	s := err.Error()
	if s == "" {
		s = "unknown error"
	}
	return s[:min(len(s), maxReason)]
}

// freeze takes VDIs for the plan and waits until their previous owners have drained.
func (p *Plans) freeze(ctx context.Context, plan uint64, vids []sheep.VDIID) (sheep.Generation, error) {
	out, err := p.propose(ctx, state.FreezeMsg{Plan: plan, VDIs: vids})
	if err != nil {
		return 0, err
	}
	gen := sheep.Generation(out.index)
	for _, vid := range vids {
		o, err := p.owners.WaitOwner(ctx, vid, func(o Ownership) bool { return !o.Draining || o.Generation != gen })
		if err != nil {
			return 0, err
		}
		if o.Generation != gen {
			return 0, errTurnOver
		}
	}
	return gen, nil
}
