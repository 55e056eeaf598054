package cluster

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/base/wait"
	"sheepdog/sheep/cluster/internal/state"
)

// A core is what the parts of a Cluster share: this node's copy of the state, and the way to
// change it.
type core struct {
	self   sheep.Node          // set once
	inc    sheep.Incarnation   // set once
	log    *slog.Logger        // set once
	driver Driver              // set once
	took   func(time.Duration) // set once; see Config.ProposalTook

	// Run sets these before the log starts. Turns start from within the log, and need them there.
	ctx    context.Context
	cancel context.CancelCauseFunc
	wg     sync.WaitGroup // everything that Run has started

	view    atomic.Pointer[View]
	changed wait.Event // a new view was published

	mu    sync.RWMutex   // taken for reading by look-ups, for writing by the apply goroutine alone
	state *state.Machine // guarded by mu

	proposals proposals
}

// command proposes m, and wraps an error with the name of the operation.
func (c *core) command(ctx context.Context, what string, m state.Message) error {
	if _, err := c.propose(ctx, m); err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	return nil
}

// propose logs a message and waits until it is applied here. The sequence number lets the
// state drop a message that the driver has logged twice.
func (c *core) propose(ctx context.Context, m state.Message) (outcome, error) {
	if c.took != nil {
		defer func(began time.Time) { c.took(time.Since(began)) }(time.Now())
	}
	if err := c.view.Load().Level.Permits(m); err != nil {
		return outcome{}, err
	}
	seq, done, err := c.proposals.add()
	if err != nil {
		return outcome{}, err
	}
	defer c.proposals.forget(seq)
	data := state.AppendMessage(nil, seq, m)
	if len(data) > MaxMessage {
		return outcome{}, fmt.Errorf("%w: a message of %d bytes", sheep.ErrInvalid, len(data))
	}
	if err := c.driver.Propose(ctx, data); err != nil {
		return outcome{}, err
	}
	select {
	case out := <-done:
		return out, out.err
	case <-ctx.Done():
		return outcome{}, context.Cause(ctx)
	}
}
