package gossip

import (
	"context"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// A verifier batches concurrent calls of verify. A call never joins a round that
// began before it, because those answers could be too old.
type verifier struct {
	mu      sync.Mutex
	current *round // guarded by mu; is being asked
	next    *round // guarded by mu; collects those who came after the current one began

	renewals *round    // guarded by mu; collects the callers of verifyForLease
	renewed  time.Time // guarded by mu; when the last of these stopped collecting

	questions map[raft.ServerID]chan struct{} // guarded by mu; has an element for each open question to a voter
}

// A round is one question to the voters.
type round struct {
	done chan struct{} // closed when err is set
	err  error
}

// verify returns nil if a majority of the voters confirms, after the call, that it
// knows no newer term. Then no newer leader was elected before the call.
//
// The majority that elects a newer leader shares a voter with the majority asked here, and
// that voter keeps the newer term. This holds across configurations, because the two
// differ by at most one server: a further change needs the newer leader first.
func (ld *leader) verify(ctx context.Context, l *leadership) error {
	v := &l.verifier
	v.mu.Lock()
	if v.next == nil {
		v.next = &round{done: make(chan struct{})}
		if v.current == nil {
			ld.startRound(l)
		}
	}
	mine := v.next
	if mine == nil {
		mine = v.current // it has just begun, after the call
	}
	v.mu.Unlock()
	return mine.wait(ctx)
}

func (r *round) wait(ctx context.Context) error {
	select {
	case <-r.done:
		return r.err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// leaseRounds is how often in a Heartbeat the leader asks the voters for renewals, however
// many members there are.
const leaseRounds = 2

// verifyForLease is verify for callers that can wait. They share one call of
// verify, which begins after the last of them has come. So its guarantee holds for each.
func (ld *leader) verifyForLease(ctx context.Context, l *leadership) error {
	v := &l.verifier
	v.mu.Lock()
	if v.renewals == nil {
		batch := &round{done: make(chan struct{})}
		v.renewals = batch
		time.AfterFunc(ld.d.cfg.Heartbeat/leaseRounds-time.Since(v.renewed), func() {
			v.mu.Lock()
			v.renewals, v.renewed = nil, time.Now()
			v.mu.Unlock()
			batch.err = ld.verify(context.Background(), l) // each round has a timeout
			close(batch.done)
		})
	}
	mine := v.renewals
	v.mu.Unlock()
	return mine.wait(ctx)
}

// startRound makes the next round the current one; the caller holds the
// verifier's lock.
func (ld *leader) startRound(l *leadership) {
	v := &l.verifier
	batch := v.next
	v.current, v.next = batch, nil
	go func() {
		batch.err = ld.askVoters(l)
		close(batch.done)
		v.mu.Lock()
		defer v.mu.Unlock()
		v.current = nil
		if v.next != nil {
			ld.startRound(l)
		}
	}()
}

// askVoters asks the voters once. It does not wait for more answers than it needs.
func (ld *leader) askVoters(l *leadership) error {
	undecided, cancel := context.WithTimeout(context.Background(), ld.d.cfg.Lease/2)
	defer cancel()
	voters := ld.d.voters()
	answers := make(chan bool, len(voters))
	for _, s := range voters {
		go func() { answers <- ld.askVoter(undecided, l, s) == nil }()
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

// maxQuestions bounds the open questions to one voter, which may be dead.
const maxQuestions = 2

// askVoter asks one voter, unless the round ends before it may. A question that was sent
// outlives its round: a cancelled request closes its stream, and the next one would need a
// handshake of TLS.
func (ld *leader) askVoter(undecided context.Context, l *leadership, s raft.Server) error {
	if string(s.ID) == ld.d.data.ID {
		return ld.d.checkTerm(l.term)
	}
	open := l.verifier.questionsTo(s.ID)
	select {
	case open <- struct{}{}:
		defer func() { <-open }()
	case <-undecided.Done():
		return context.Cause(undecided)
	}
	deadline, _ := undecided.Deadline()
	ctx, cancel := context.WithDeadline(context.Background(), deadline)
	defer cancel()
	addr := ld.d.addressOf(string(s.ID))
	if addr == "" {
		addr = string(s.Address)
	}
	return ld.d.post(ctx, addr, pathTerm, termRequest{ID: string(s.ID), Term: l.term}, nil)
}

func (v *verifier) questionsTo(id raft.ServerID) chan struct{} {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.questions == nil {
		v.questions = map[raft.ServerID]chan struct{}{}
	}
	if v.questions[id] == nil {
		v.questions[id] = make(chan struct{}, maxQuestions)
	}
	return v.questions[id]
}

// checkTerm returns nil if this node has seen no later term.
func (d *Driver) checkTerm(term uint64) error {
	if d.raft.CurrentTerm() > term {
		return errNotLeader
	}
	return nil
}
