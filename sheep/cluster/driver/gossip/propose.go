package gossip

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"sheepdog/sheep"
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
	pause := firstRetry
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
		case <-time.After(pause):
		case <-d.stopped:
		case <-ctx.Done():
			return fmt.Errorf("%w (%w)", context.Cause(ctx), err)
		}
		pause = min(2*pause, lastRetry)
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
