package inflight

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"sheepdog/sheep"
)

// A client may fail over at once, while its former gateway sees no hang-up. Its old changes
// then still wait there, for example for the map. The client repeats them, and writes newer
// data as soon as it has the answers. So a barrier holds back the answers to a new client
// until all changes that any gateway had received before have ended.
//
// The barrier holds answers and not changes. Two new clients would otherwise wait for each
// other.

// maxHold bounds the wait for other gateways. The client's next change then arrives so long
// after its old ones that the owner refuses these.
const maxHold = sheep.GiveUpAfter + 100*time.Millisecond

var errUnsettled = errors.New("a client's change is still in flight")

// Receive runs change, which is all the work for one request of by to a VDI, and returns its
// error. If the client is new to the VDI, a success waits for the barrier, for about 2 s at
// most. The caller must hold no lock that other changes need.
func (t *Table) Receive(ctx context.Context, by *sheep.Caller, vdi sheep.VDIID, change func() error) error {
	ticket := t.received.add(vdi, by.Visitor)
	barrier := by.Visitor.Barrier(vdi, func() sheep.Barrier { return t.raise(ctx, by.Visitor, vdi) })
	err := change()
	t.received.remove(ticket)
	lifted := barrier()
	if err != nil {
		return err
	}
	select {
	case <-lifted:
		return nil
	default:
	}
	select {
	case <-lifted:
		by.Visitor.Held(vdi)
	case <-by.Waiting(ctx).Done():
	}
	return nil
}

// raise starts to wait for the changes that came through other connections than that of v.
//
// The owner cannot tell the connections of one gateway apart, and refuses none of their
// changes. So the time limit for these starts only when a change of v has got through.
func (t *Table) raise(ctx context.Context, v *sheep.Visitor, vdi sheep.VDIID) sheep.Barrier {
	older := t.watch(vdi, v)
	through, lifted := make(chan struct{}, 1), make(chan struct{})
	go func() { // ends soon after the first call of the barrier
		defer close(lifted)
		held, cancel := context.WithTimeout(ctx, maxHold)
		defer cancel()
		if t.cfg.SettleOthers(held, vdi) != nil {
			<-held.Done()
		}
		<-through
		_ = await(ctx, older) // they wait for something that does not hold up the client
	}()
	return func() <-chan struct{} {
		select {
		case through <- struct{}{}:
		default:
		}
		return lifted
	}
}

// Settle returns when the changes to a VDI that this node has received until now have ended.
// It fails if that takes longer than sheep.GiveUpAfter. After a pause of the process it first
// lets the node read the requests in its sockets.
func (t *Table) Settle(ctx context.Context, vdi sheep.VDIID) error {
	if backlog := t.pauses.backlog(time.Now()); backlog > 0 {
		select {
		case <-time.After(backlog):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	if err := await(ctx, t.watch(vdi, nil)); err != nil {
		return fmt.Errorf("settle VDI %v: %w", vdi, err)
	}
	return nil
}

// await waits up to sheep.GiveUpAfter until all channels are closed.
func await(ctx context.Context, ends []chan struct{}) error {
	ctx, cancel := context.WithTimeoutCause(ctx, sheep.GiveUpAfter, errUnsettled)
	defer cancel()
	for _, ended := range ends {
		select {
		case <-ended:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

// received holds the changes of this node's clients, from their arrival to their end.
type received struct {
	mu      sync.Mutex
	tickets uint64             // guarded by mu; the last ticket
	changes map[uint64]receipt // guarded by mu; by ticket
}

type receipt struct {
	vdi   sheep.VDIID
	by    *sheep.Visitor
	ended chan struct{} // closed at the end; nil unless somebody watches
}

func (r *received) add(vdi sheep.VDIID, by *sheep.Visitor) (ticket uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.tickets++
	r.changes[r.tickets] = receipt{vdi: vdi, by: by}
	return r.tickets
}

func (r *received) remove(ticket uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if ended := r.changes[ticket].ended; ended != nil {
		close(ended)
	}
	delete(r.changes, ticket)
}

// watch returns a channel for each change to the disk of vdi, but for those of one connection.
// The channel is closed when the change has ended. A client may not know of the latest
// snapshots yet, and these may be deleted. So a VDI without a name may be any disk's.
func (t *Table) watch(vdi sheep.VDIID, except *sheep.Visitor) (ends []chan struct{}) {
	r, name := &t.received, t.cfg.Name(vdi)
	r.mu.Lock()
	defer r.mu.Unlock()
	for ticket, c := range r.changes {
		if other := t.cfg.Name(c.vdi); c.by == except || other != name && other != "" && name != "" {
			continue
		}
		if c.ended == nil {
			c.ended = make(chan struct{})
			r.changes[ticket] = c
		}
		ends = append(ends, c.ended)
	}
	return ends
}
