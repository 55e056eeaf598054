package gossip

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"sheepdog/sheep"
	"sheepdog/sheep/base/wait"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/cluster/driver/gossip/internal/fsm"
)

// The bounds of the back-off between attempts. d.wake ends a pause early.
const (
	firstRetry = 20 * time.Millisecond
	lastRetry  = 500 * time.Millisecond
)

// Propose implements cluster.Driver. While there is no majority it waits.
func (d *Driver) Propose(ctx context.Context, data []byte) error {
	if len(data) > cluster.MaxMessage {
		return fmt.Errorf("propose: %w: %d bytes", sheep.ErrInvalid, len(data))
	}
	c := fsm.Command{Kind: fsm.KindMessage, Member: d.inc, Time: time.Now().UnixNano(), Data: data}
	if err := d.submit(ctx, c); err != nil {
		return fmt.Errorf("propose: %w", err)
	}
	return nil
}

// submit sends a command to the leader until one confirms it. The command may be logged
// more than once.
func (d *Driver) submit(ctx context.Context, c fsm.Command) error {
	return d.retry(ctx, func(ctx context.Context) error {
		body := c.Append(nil)
		return d.askLeader(ctx, pathApply, body, nil, func() error { return d.leads.apply(ctx, body, "") })
	})
}

// attempt returns the timeout of one attempt, so that a call moves on from a dead leader.
func (d *Driver) attempt() time.Duration { return d.cfg.Lease }

// retry calls f until it succeeds, fails for good, or the membership ends.
func (d *Driver) retry(ctx context.Context, f func(context.Context) error) error {
	pauses := wait.Backoff{First: firstRetry, Max: lastRetry}
	for {
		if err := d.ended(); err != nil {
			return err
		}
		changed := d.wake.Next()
		once, cancel := context.WithTimeout(ctx, d.attempt())
		err := f(once)
		cancel()
		switch {
		case err == nil:
			return nil
		case isPermanent(err):
			return fmt.Errorf("%w: %w", sheep.ErrCluster, err)
		case ctx.Err() != nil:
			return context.Cause(ctx)
		}
		select {
		case <-changed:
		case <-time.After(pauses.Next()):
		case <-d.stopped:
		case <-ctx.Done():
			return fmt.Errorf("%w (%w)", context.Cause(ctx), err)
		}
	}
}

// ended returns why no call can succeed, or nil.
func (d *Driver) ended() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.running {
		return nil
	}
	return cmp.Or(d.err, errNotMember)
}

// Sync implements cluster.Driver.
func (d *Driver) Sync(ctx context.Context) error {
	var goal indexAnswer
	err := d.retry(ctx, func(ctx context.Context) error {
		return d.askLeader(ctx, pathReadIndex, struct{}{}, &goal, func() (err error) {
			goal, err = d.leads.readIndex(ctx)
			return err
		})
	})
	if err == nil {
		err = d.applier.awaitApplied(ctx, goal.Index)
	}
	if err != nil {
		return fmt.Errorf("sync: %w", err)
	}
	return nil
}

// An appender adds the leader's entries to Raft's log.
//
// When Raft shuts down, it never answers for an entry that is committed and not yet applied. So
// the driver closes the appender first.
type appender struct {
	mu        sync.Mutex
	closed    bool // guarded by mu
	notifying bool // guarded by mu
	again     bool // guarded by mu; an entry was committed during the notification

	pending sync.WaitGroup
}

// do calls add, which adds an entry, and waits for its future.
func (a *appender) do(add func() raft.Future) error {
	a.mu.Lock()
	if a.closed {
		a.mu.Unlock()
		return raft.ErrRaftShutdown
	}
	a.pending.Add(1)
	a.mu.Unlock()
	defer a.pending.Done()
	return add().Error()
}

// command logs a command. answer is what the state has said to its author.
func (a *appender) command(r *raft.Raft, body []byte) (answer, err error) {
	var f raft.ApplyFuture
	if err := a.do(func() raft.Future { f = r.Apply(body, applyTimeout); return f }); err != nil {
		return nil, err
	}
	a.notify(r)
	answer, _ = f.Response().(error)
	return answer, nil
}

// notify sends the commit index to the followers, and does not wait. Raft would send it only with
// the next entry, or after CommitTimeout. So notify logs a barrier. All commits during one barrier
// share the next one.
func (a *appender) notify(r *raft.Raft) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.again = a.notifying; a.notifying {
		return
	}
	a.notifying = true
	go func() { // ends with close at the latest
		for more := true; more; {
			err := a.do(func() raft.Future { return r.Barrier(applyTimeout) })
			a.mu.Lock()
			more = a.again && err == nil
			a.notifying, a.again = more, false
			a.mu.Unlock()
		}
	}()
}

// close refuses further entries, and waits for the others. A leader without a majority steps down,
// and Raft then answers for them.
func (a *appender) close() {
	a.mu.Lock()
	a.closed = true
	a.mu.Unlock()
	a.pending.Wait()
}
