package cluster

import (
	"context"
	"errors"
	"fmt"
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
	Retry   bool // an unknown part of the plan has been run

	freeze func(ctx context.Context, vids []sheep.VDIID) (sheep.Generation, error)

	mu          sync.Mutex
	generations map[sheep.VDIID]sheep.Generation // guarded by mu
}

// newTurn returns a turn whose Freeze calls freeze.
func newTurn(index uint64, kind uint8, payload []byte, retry bool,
	freeze func(ctx context.Context, vids []sheep.VDIID) (sheep.Generation, error)) *Turn {
	return &Turn{
		Index: index, Kind: kind, Payload: payload, Retry: retry,
		freeze:      freeze,
		generations: map[sheep.VDIID]sheep.Generation{},
	}
}

// Freeze takes the ownership of VDIs for this node until the plan ends. It returns when
// their previous owners have drained or left. This node's gateway drains like any other.
// The VDIs need not exist. The error is sheep.ErrStaleOwner if the turn is over.
func (t *Turn) Freeze(ctx context.Context, vids ...sheep.VDIID) error {
	if len(vids) == 0 {
		return nil
	}
	gen, err := t.freeze(ctx, vids)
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
// is the executor unless it loses its turn. If ctx ends first, the plan may still run.
//
// If all members die while a plan is open, the restarted cluster finishes it, provided
// that the driver's log has survived.
func (c *Cluster) Plan(ctx context.Context, kind uint8, payload []byte) ([]byte, error) {
	out, err := c.propose(ctx, planMsg{kind, payload})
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

// startTurn cancels this node's previous turn, and runs the open plan if this node is its
// executor.
func (c *Cluster) startTurn(t *turn) {
	a := &c.applying
	if a.turn != nil {
		a.turn.cancel(errTurnOver)
		a.turn = nil
	}
	if t.executor != c.inc {
		return
	}
	ctx, cancel := context.WithCancelCause(a.ctx)
	a.turn = &running{t.index, cancel}
	a.wg.Go(func() {
		defer cancel(nil)
		c.execute(ctx, newTurn(t.index, t.kind, t.payload, t.retry,
			func(fctx context.Context, vids []sheep.VDIID) (sheep.Generation, error) {
				return c.freeze(fctx, t.index, vids)
			}))
	})
}

// endTurn ends the turn of a plan that is done.
func (c *Cluster) endTurn(index uint64) {
	if a := &c.applying; a.turn != nil && a.turn.index == index {
		a.turn.cancel(errTurnOver)
		a.turn = nil
	}
}

// planPause is how long this node waits to learn whether it is still a member.
const planPause = 100 * time.Millisecond

// execute runs a plan and logs its end. A lapsed lease does not fail the plan, which may
// be half done. This node or the next executor runs it again.
func (c *Cluster) execute(ctx context.Context, t *Turn) {
	result, changes, err := c.cfg.Executor.Execute(ctx, t)
	for errors.Is(err, sheep.ErrCluster) && ctx.Err() == nil {
		select {
		case <-time.After(planPause):
		case <-ctx.Done():
			return
		}
		t.Retry = true
		result, changes, err = c.cfg.Executor.Execute(ctx, t)
	}
	if ctx.Err() != nil {
		return
	}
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

// failText returns what the log keeps of an error.
func failText(err error) string {
	s := err.Error()
	if s == "" {
		s = "unknown error"
	}
	return s[:min(len(s), 1000)]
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
