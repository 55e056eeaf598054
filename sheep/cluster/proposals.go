package cluster

import (
	"cmp"
	"sync"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster/internal/state"
)

// An outcome is the result of a proposal.
type outcome struct {
	index     uint64    // of its entry
	ownership Ownership // of the VDI that an Own was about, after it
	result    []byte    // of a plan
	err       error
}

// proposals holds the callers that wait for the log.
type proposals struct {
	mu      sync.Mutex
	seq     uint64                    // guarded by mu; of the latest proposal
	waiting map[uint64]chan<- outcome // guarded by mu; proposals by sequence number
	planned map[uint64]chan<- outcome // guarded by mu; plans by index
	failed  map[uint64]error          // guarded by mu; errors of plans that this node has executed
	stopped error                     // guarded by mu; set when nothing is applied any more
}

func newProposals() proposals {
	return proposals{waiting: map[uint64]chan<- outcome{}, planned: map[uint64]chan<- outcome{}, failed: map[uint64]error{}}
}

// add numbers a proposal. The caller does that before it proposes, because the entry may be
// applied before the driver returns.
func (p *proposals) add() (seq uint64, done <-chan outcome, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.stopped != nil {
		return 0, nil, p.stopped
	}
	ch := make(chan outcome, 1)
	p.seq++
	p.waiting[p.seq] = ch
	return p.seq, ch, nil
}

func (p *proposals) forget(seq uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.waiting, seq)
}

// keepError saves the error of a plan that this node executes. The log carries only its
// text, but a local caller of Plan needs the value for errors.Is.
func (p *proposals) keepError(index uint64, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err != nil {
		p.failed[index] = err
	}
}

// answer wakes the callers of the member self that wait for an entry: its proposer, and the
// proposers of the plans that it ends.
func (p *proposals) answer(self sheep.Incarnation, index uint64, fx *state.Effects) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if r := fx.Reply; r != nil && r.Member == self {
		done, ok := p.waiting[r.Seq]
		delete(p.waiting, r.Seq)
		switch {
		case !ok:
		case r.Plan && r.Err == nil:
			p.planned[index] = done
		default:
			done <- outcome{index: index, ownership: r.Ownership, err: r.Err}
		}
	}
	for _, d := range fx.Done {
		err := cmp.Or(p.failed[d.Index], d.Err)
		delete(p.failed, d.Index)
		if done, ok := p.planned[d.Index]; ok && d.Proposer == self {
			delete(p.planned, d.Index)
			done <- outcome{index: d.Index, result: d.Result, err: err}
		}
	}
}

// stop fails all waiting and later proposals.
func (p *proposals) stop(reason error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stopped = reason
	for _, ch := range p.waiting {
		ch <- outcome{err: reason}
	}
	for _, ch := range p.planned {
		ch <- outcome{err: reason}
	}
	clear(p.waiting)
	clear(p.planned)
}

// stopReason returns the error of stop, or nil.
func (p *proposals) stopReason() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.stopped
}
