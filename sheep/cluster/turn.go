package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"sheepdog/sheep"
)

var errTurnOver = fmt.Errorf("%w: the turn is over", sheep.ErrStaleOwner)

// A Turn is an executor's right to run one plan.
type Turn struct {
	Index   uint64 // of the plan's entry; names the plan
	Kind    uint8
	Payload []byte
	Scope   sheep.Scope
	Retry   bool // an unknown part of the plan has been run

	// The fields below say what the log had when this execution began.
	Committed bool          // the plan must not be given up
	Frozen    []sheep.VDIID // by earlier executions, ascending
	Reserved  []sheep.VDIID // frozen by other plans

	cluster *Cluster

	mu          sync.Mutex
	generations map[sheep.VDIID]sheep.Generation // guarded by mu
}

// newTurn returns the Turn for one execution of t.
func (c *Cluster) newTurn(t turn) (*Turn, error) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	p, err := c.state.turnOf(c.inc, t.index)
	if err != nil {
		return nil, err
	}
	return &Turn{
		Index: t.index, Kind: t.kind, Payload: t.payload, Scope: p.scope, Retry: t.retry,
		Committed: p.committed || t.retry && !p.scoped(), // the log lacks the commit of a plan without a scope
		Frozen:    slices.Clone(p.frozen),
		Reserved:  slices.DeleteFunc(c.state.frozen(), func(vid sheep.VDIID) bool { return slices.Contains(p.frozen, vid) }),
		cluster:   c, generations: map[sheep.VDIID]sheep.Generation{},
	}, nil
}

// Commit records that no executor may give the plan up any more. If stuck is not empty, it says
// what the plan has long been waiting for. Related plans then fail until this one ends.
func (t *Turn) Commit(ctx context.Context, stuck string) error {
	if t.Scope == (sheep.Scope{}) {
		return nil
	}
	return t.cluster.command(ctx, fmt.Sprintf("commit plan %d", t.Index), commitMsg{t.Index, stuck[:min(len(stuck), maxReason)]})
}

// Freeze takes the ownership of VDIs for this node until the plan ends. It returns when
// their previous owners have drained or left. This node's gateway drains like any other.
// The VDIs need not exist. The error is sheep.ErrStaleOwner if the turn is over. If another
// plan has taken a number first, the executor returns the error, and gets a new Turn.
func (t *Turn) Freeze(ctx context.Context, vids ...sheep.VDIID) error {
	if len(vids) == 0 {
		return nil
	}
	gen, err := t.cluster.freeze(ctx, t.Index, vids)
	if err != nil {
		return fmt.Errorf("freeze %v for plan %d: %w", vids, t.Index, err)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, vid := range vids {
		t.generations[vid] = gen
	}
	return nil
}

// Generation returns the generation that the turn's writes to a frozen VDI
// carry, or 0 if the turn has not frozen it.
func (t *Turn) Generation(vid sheep.VDIID) sheep.Generation {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.generations[vid]
}

// A running turn is one that this node executes.
type running struct {
	index  uint64
	cancel context.CancelCauseFunc
}

// Plan logs a plan, waits for its execution, and returns the executor's result. This node
// is the executor unless it loses its turn. If ctx ends first, the plan may still run. The error
// is sheep.ErrHalt if the plan would have to wait for a stuck one.
//
// If all members die while a plan is open, the restarted cluster finishes it, provided
// that the driver's log has survived.
func (c *Cluster) Plan(ctx context.Context, scope sheep.Scope, kind uint8, payload []byte) ([]byte, error) {
	if c.View().Level < LevelScopes {
		scope = sheep.Scope{}
	}
	out, err := c.propose(ctx, planMsg{kind, payload, scope})
	return out.result, err
}

// keepError saves the error of a plan that this node executes. The log carries only its
// text, but a local caller of Plan needs the value for errors.Is.
func (c *Cluster) keepError(index uint64, err error) {
	c.waitMu.Lock()
	defer c.waitMu.Unlock()
	if err != nil {
		c.failed[index] = err
	}
}

// startTurn runs an open plan if this node is its executor.
func (c *Cluster) startTurn(t turn) {
	a := &c.applying
	c.endTurn(t.index)
	if t.executor != c.inc {
		return
	}
	ctx, cancel := context.WithCancelCause(a.ctx)
	a.turns = append(a.turns, running{t.index, cancel})
	a.wg.Go(func() {
		defer cancel(nil)
		c.execute(ctx, t)
	})
}

// endTurn cancels this node's execution of a plan, if there is one.
func (c *Cluster) endTurn(index uint64) {
	c.applying.turns = slices.DeleteFunc(c.applying.turns, func(r running) bool {
		if r.index == index {
			r.cancel(errTurnOver)
		}
		return r.index == index
	})
}

// planPause lies between two executions of a plan on one node.
const planPause = 100 * time.Millisecond

// execute runs a plan and logs its end. A lapsed lease does not fail the plan, which may
// be half done. This node or the next executor runs it again.
func (c *Cluster) execute(ctx context.Context, next turn) {
	for {
		t, err := c.newTurn(next)
		if err != nil {
			return
		}
		result, changes, err := c.cfg.Executor.Execute(ctx, t)
		if ctx.Err() == nil && !sheep.IsAny(err, sheep.ErrCluster, errTaken) {
			c.finish(ctx, t, result, changes, err)
			return
		}
		next.retry = next.retry || !errors.Is(err, errTaken)
		select {
		case <-time.After(planPause):
		case <-ctx.Done():
			return
		}
	}
}

// finish logs the end of a plan.
func (c *Cluster) finish(ctx context.Context, t *Turn, result []byte, changes []VDIChange, err error) {
	c.keepError(t.Index, err)
	msg := doneMsg{plan: t.Index, result: result, changes: changes}
	if err != nil {
		msg.fail = failText(err)
	}
	_, perr := c.propose(ctx, msg)
	if perr == nil || ctx.Err() != nil {
		return
	}
	// The log has refused the result. The plan must end anyway, or it would block the
	// queue.
	c.keepError(t.Index, perr)
	if _, perr := c.propose(ctx, doneMsg{plan: t.Index, fail: failText(perr)}); perr != nil && ctx.Err() == nil {
		c.log.Error("log the end of a plan", "plan", t.Index, "err", perr)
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
func (c *Cluster) freeze(ctx context.Context, plan uint64, vids []sheep.VDIID) (sheep.Generation, error) {
	out, err := c.propose(ctx, freezeMsg{plan, vids})
	if err != nil {
		return 0, err
	}
	gen := sheep.Generation(out.index)
	for _, vid := range vids {
		o, err := c.WaitOwner(ctx, vid, func(o Ownership) bool { return !o.Draining || o.Generation != gen })
		if err != nil {
			return 0, err
		}
		if o.Generation != gen {
			return 0, errTurnOver
		}
	}
	return gen, nil
}
