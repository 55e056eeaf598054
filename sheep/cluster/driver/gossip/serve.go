package gossip

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"sheepdog/sheep/cluster"
	"sheepdog/sheep/cluster/driver/gossip/internal/fsm"
	"sheepdog/sheep/cluster/driver/gossip/internal/port"
)

// The requests that only the leader serves.

// renew renews the lease of a member; only the leader does.
func (ld *leader) renew(ctx context.Context, q renewRequest, from string) (indexAnswer, error) {
	l, err := ld.leading()
	if err != nil {
		return indexAnswer{}, err
	}
	m, isMember := ld.d.applier.member(q.Member)
	last := ld.d.applier.lastCommand()
	switch {
	case !isMember:
		return indexAnswer{}, cluster.ErrDeparted
	case q.Unfit:
		return indexAnswer{}, errNotLeader // still a member, but without a renewal
	}
	if !l.contact(q.Member, m.NodeID, from, ld.d.cfg.Clock()) {
		return indexAnswer{}, errors.New("the member is being expelled")
	}
	return indexAnswer{last}, ld.verifyForLease(ctx, l)
}

// apply logs a command for its author; only the leader does.
func (ld *leader) apply(ctx context.Context, body []byte, from string) error {
	l, err := ld.leading()
	if err != nil {
		return err
	}
	c, err := fsm.DecodeCommand(body)
	if err != nil {
		return err
	}
	switch {
	case c.Kind != fsm.KindJoin && c.Kind != fsm.KindLeave && c.Kind != fsm.KindMessage:
		return fmt.Errorf("%w: kind %d is for the leader", fsm.ErrBadCommand, c.Kind)
	case c.Kind == fsm.KindJoin:
		if err := ld.awaitPredecessor(ctx, l, c, from); err != nil {
			return err
		}
		log, ok := l.mayJoin(c, ld.d.applier.members(), ld.d.cfg.Clock())
		if !ok {
			return errors.New("members have not been heard of yet") // it asks again
		}
		body = log.Append(nil)
	}
	answer, err := ld.entries.command(ld.d.raft, body)
	if err != nil {
		return fmt.Errorf("%w: %w", errNotLeader, err)
	}
	if c.Kind == fsm.KindJoin {
		l.contact(c.Member, c.ID, from, ld.d.cfg.Clock())
		ld.d.wake.Fire() // the new member may get the vote now, not only at the next tick
	}
	return answer
}

// awaitPredecessor returns nil if the previous process of a joining node is certainly
// gone. On the same host it is, because both lock the same log. From another host the
// joiner may run on a copied directory, so the old lease must expire first. Until then
// awaitPredecessor pauses and returns an error.
func (ld *leader) awaitPredecessor(ctx context.Context, l *leadership, c fsm.Command, from string) error {
	for _, m := range ld.d.applier.members() {
		if m.NodeID != c.ID || m.Incarnation == c.Member {
			continue
		}
		l.mu.Lock()
		last, known := l.lastContact[m.Incarnation]
		host, heard := l.hosts[m.NodeID], l.heard[m.Incarnation]
		l.mu.Unlock()
		if !heard { // a new leader knows only the configured address
			host = port.HostOf(ld.d.configuredAddress(c.ID))
		}
		if !known {
			last = ld.d.cfg.Clock()
		}
		left := time.Duration(last + int64(ld.d.cfg.ExpelAfter) - ld.d.cfg.Clock())
		if from == "" || host == port.HostOf(from) || left <= 0 {
			continue
		}
		select {
		case <-time.After(min(left, ld.d.attempt()/2)):
		case <-ctx.Done():
		}
		return errors.New("the previous process of this node may still run") // it asks again
	}
	return nil
}

// readIndex returns the index of the newest command that any node can have applied. Only
// the leader serves it. A newer command could only come from a later leader, and then
// verify fails.
func (ld *leader) readIndex(ctx context.Context) (indexAnswer, error) {
	l, err := ld.leading()
	if err != nil {
		return indexAnswer{}, err
	}
	last, err := ld.lastCommitted()
	if err != nil {
		return indexAnswer{}, err
	}
	return indexAnswer{last}, ld.verify(ctx, l)
}

// lastCommitted returns Raft's index of the last committed command. Followers may have
// applied it before the leader, which applies nothing while it takes a snapshot.
func (ld *leader) lastCommitted() (uint64, error) {
	for i := ld.d.raft.CommitIndex(); i > ld.d.applier.lastCommand(); i-- {
		var l raft.Log
		err := ld.d.data.GetLog(i, &l)
		switch {
		case errors.Is(err, raft.ErrLogNotFound): // a snapshot has it, so it was applied
			return ld.d.applier.lastCommand(), nil
		case err != nil:
			return 0, fmt.Errorf("read the cluster's log: %w", err)
		case l.Type == raft.LogCommand:
			return i, nil
		}
	}
	return ld.d.applier.lastCommand(), nil
}
