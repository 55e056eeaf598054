package gossip

import (
	"context"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// A verifier batches concurrent calls of verifyLeader. A call never joins a round that
// began before it, because those answers could be too old.
type verifier struct {
	mu      sync.Mutex
	current *round // guarded by mu; is being asked
	next    *round // guarded by mu; collects those who came after the current one began
}

// A round is one question to the voters.
type round struct {
	done chan struct{} // closed when err is set
	err  error
}

// verifyLeader returns nil if a majority of the voters confirms, after the call, that it
// knows no newer term. Then no newer leader was elected before the call.
//
// The majority that elects a newer leader shares a voter with the majority asked here, and
// that voter keeps the newer term. This holds across configurations, because the two
// differ by at most one server: a further change needs the newer leader first.
func (d *Driver) verifyLeader(ctx context.Context, l *leadership) error {
	v := &l.verifier
	v.mu.Lock()
	if v.next == nil {
		v.next = &round{done: make(chan struct{})}
		if v.current == nil {
			d.startRound(l)
		}
	}
	mine := v.next
	if mine == nil {
		mine = v.current // it has just begun, after the call
	}
	v.mu.Unlock()
	select {
	case <-mine.done:
		return mine.err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// stragglerTimeout is how long the other voters may answer after a round is decided. A
// cancelled request closes its stream, and the next one would need a handshake of TLS.
const stragglerTimeout = 10 * time.Millisecond

// startRound makes the next round the current one; the caller holds the
// verifier's lock.
func (d *Driver) startRound(l *leadership) {
	v := &l.verifier
	batch := v.next
	v.current, v.next = batch, nil
	go func() {
		ctx, cancel := context.WithTimeout(context.Background(), d.cfg.Lease/2)
		batch.err = d.askVoters(ctx, l.term)
		time.AfterFunc(stragglerTimeout, cancel)
		close(batch.done)
		v.mu.Lock()
		defer v.mu.Unlock()
		v.current = nil
		if v.next != nil {
			d.startRound(l)
		}
	}()
}

// askVoters asks the voters once. It does not wait for more answers than it needs.
func (d *Driver) askVoters(ctx context.Context, term uint64) error {
	var voters []raft.Server
	for _, s := range d.servers() {
		if s.Suffrage == raft.Voter {
			voters = append(voters, s)
		}
	}
	answers := make(chan bool, len(voters))
	for _, s := range voters {
		go func() { answers <- d.askVoter(ctx, s, term) == nil }()
	}
	yes := 0
	for i := range voters {
		if <-answers {
			yes++
		}
		if yes > len(voters)/2 {
			return nil
		}
		if yes+len(voters)-i-1 <= len(voters)/2 {
			break
		}
	}
	return errNotLeader
}

func (d *Driver) askVoter(ctx context.Context, s raft.Server, term uint64) error {
	if string(s.ID) == d.data.id {
		return d.checkTerm(term)
	}
	addr := d.addressOf(string(s.ID))
	if addr == "" {
		addr = string(s.Address)
	}
	return d.post(ctx, addr, pathTerm, termRequest{ID: string(s.ID), Term: term}, nil)
}

// checkTerm returns nil if this node has seen no later term.
func (d *Driver) checkTerm(term uint64) error {
	if d.raft.CurrentTerm() > term {
		return errNotLeader
	}
	return nil
}
