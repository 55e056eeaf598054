package gossip

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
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
	c := command{kind: commandMessage, inc: d.inc, time: time.Now().UnixNano(), data: data}
	if err := d.submit(ctx, c); err != nil {
		return fmt.Errorf("propose: %w", err)
	}
	return nil
}

// submit sends a command to the leader until one confirms it. The command may be logged
// more than once.
func (d *Driver) submit(ctx context.Context, c command) error {
	return d.retry(ctx, func(ctx context.Context) error {
		body := c.append(nil)
		return d.askLeader(ctx, pathApply, body, nil, func() error { return d.apply(ctx, body, "") })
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
		changed := d.wake.wait()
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

// apply logs a command for its author; only the leader does.
func (d *Driver) apply(ctx context.Context, body []byte, from string) error {
	l, err := d.leading()
	if err != nil {
		return err
	}
	c, err := decodeCommand(body)
	if err != nil {
		return err
	}
	switch {
	case c.kind != commandJoin && c.kind != commandLeave && c.kind != commandMessage:
		return fmt.Errorf("%w: kind %d is for the leader", errBadCommand, c.kind)
	case c.kind == commandJoin:
		if err := d.awaitPredecessor(ctx, l, c, from); err != nil {
			return err
		}
		log, ok := l.mayJoin(c, d.members(), d.cfg.Clock())
		if !ok {
			return errors.New("members have not been heard of yet") // it asks again
		}
		body = log.append(nil)
	}
	f := d.raft.Apply(body, applyTimeout)
	if err := f.Error(); err != nil {
		return fmt.Errorf("%w: %w", errNotLeader, err)
	}
	d.commits.notify(d.raft)
	if c.kind == commandJoin {
		l.contact(c.inc, c.id, from, d.cfg.Clock())
		d.wake.fire() // the new member may get the vote now, not only at the next tick
	}
	if err, ok := f.Response().(error); ok {
		return err
	}
	return nil
}

// awaitPredecessor returns nil if the previous process of a joining node is certainly
// gone. On the same host it is, because both lock the same log. From another host the
// joiner may run on a copied directory, so the old lease must expire first. Until then
// awaitPredecessor pauses and returns an error.
func (d *Driver) awaitPredecessor(ctx context.Context, l *leadership, c command, from string) error {
	for _, m := range d.members() {
		if m.NodeID != c.id || m.Incarnation == c.inc {
			continue
		}
		l.mu.Lock()
		last, known := l.lastContact[m.Incarnation]
		host, heard := l.hosts[m.NodeID], l.heard[m.Incarnation]
		l.mu.Unlock()
		if !heard { // a new leader knows only the configured address
			host = hostOf(d.configuredAddress(c.id))
		}
		if !known {
			last = d.cfg.Clock()
		}
		left := time.Duration(last + int64(d.cfg.ExpelAfter) - d.cfg.Clock())
		if from == "" || host == hostOf(from) || left <= 0 {
			continue
		}
		select {
		case <-time.After(min(left, d.attempt()/2)):
		case <-ctx.Done():
		}
		return errors.New("the previous process of this node may still run") // it asks again
	}
	return nil
}

// configuredAddress returns the address of a node in Raft's configuration.
func (d *Driver) configuredAddress(id string) string {
	return string(configuredAddress(d.servers(), raft.ServerID(id)))
}

// Sync implements cluster.Driver.
func (d *Driver) Sync(ctx context.Context) error {
	var goal indexAnswer
	err := d.retry(ctx, func(ctx context.Context) error {
		return d.askLeader(ctx, pathReadIndex, struct{}{}, &goal, func() (err error) {
			goal, err = d.readIndex(ctx)
			return err
		})
	})
	if err == nil {
		err = d.awaitApplied(ctx, goal.Index)
	}
	if err != nil {
		return fmt.Errorf("sync: %w", err)
	}
	return nil
}

// readIndex returns the index of the newest command that any node can have applied. Only
// the leader serves it. A newer command could only come from a later leader, and then
// verifyLeader fails.
func (d *Driver) readIndex(ctx context.Context) (indexAnswer, error) {
	l, err := d.leading()
	if err != nil {
		return indexAnswer{}, err
	}
	last, err := d.lastCommitted()
	if err != nil {
		return indexAnswer{}, err
	}
	return indexAnswer{last}, d.verifyLeader(ctx, l)
}

// lastCommitted returns Raft's index of the last committed command. Followers may have
// applied it before the leader, which applies nothing while it takes a snapshot.
func (d *Driver) lastCommitted() (uint64, error) {
	for i := d.raft.CommitIndex(); i > d.lastCommand(); i-- {
		var l raft.Log
		err := d.data.GetLog(i, &l)
		switch {
		case errors.Is(err, raft.ErrLogNotFound): // a snapshot has it, so it was applied
			return d.lastCommand(), nil
		case err != nil:
			return 0, fmt.Errorf("read the cluster's log: %w", err)
		case l.Type == raft.LogCommand:
			return i, nil
		}
	}
	return d.lastCommand(), nil
}

// lastCommand returns Raft's index of the last command that was applied here.
func (d *Driver) lastCommand() uint64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.state.raftIndex
}

// awaitApplied waits until the machine has got all commands up to Raft's index.
func (d *Driver) awaitApplied(ctx context.Context, index uint64) error {
	for {
		d.mu.Lock()
		applied, err := d.applied, d.err
		if d.moved == nil {
			d.moved = make(chan struct{})
		}
		moved := d.moved
		d.mu.Unlock()
		switch {
		case applied >= index:
			return nil
		case err != nil:
			return err
		}
		select {
		case <-moved:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}
