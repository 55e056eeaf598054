package cluster

import (
	"context"
	"fmt"
	"sync"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster/internal/state"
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

	plans *Plans

	mu          sync.Mutex
	generations map[sheep.VDIID]sheep.Generation // guarded by mu
}

// Commit records that no executor may give the plan up any more. If stuck is not empty, it says
// what the plan has long been waiting for. Related plans then fail until this one ends.
func (t *Turn) Commit(ctx context.Context, stuck string) error {
	if t.Scope == (sheep.Scope{}) {
		return nil
	}
	return t.plans.command(ctx, fmt.Sprintf("commit plan %d", t.Index), state.CommitMsg{Plan: t.Index, Stuck: stuck[:min(len(stuck), maxReason)]})
}

// Freeze takes the ownership of VDIs for this node until the plan ends. It returns when
// their previous owners have drained or left. This node's gateway drains like any other.
// The VDIs need not exist. The error is sheep.ErrStaleOwner if the turn is over. If another
// plan has taken a number first, the executor returns the error, and gets a new Turn.
func (t *Turn) Freeze(ctx context.Context, vids ...sheep.VDIID) error {
	if len(vids) == 0 {
		return nil
	}
	gen, err := t.plans.freeze(ctx, t.Index, vids)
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
