package attachment

import (
	"context"
	"math"
	"slices"
	"sync"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster/access"
	"sheepdog/sheep/rpc/wire"
)

// flushed is the value of client.unflushed while all writes are flushed.
const flushed = math.MaxUint64

// A client is what the sessions of one identity with one disk share.
type client struct {
	who    sheep.Initiator
	number uint64        // access.Writer.Session
	turn   chan struct{} // semaphore of one; held while a session claims the disk or gives it back

	mu        sync.Mutex
	sessions  []*Session // guarded by mu; the oldest first
	inflight  int        // guarded by mu; changes of all sessions
	events    uint64     // guarded by mu; grows whenever a change begins or a session opens
	unflushed uint64     // guarded by mu; no unflushed write is older than this log index
	told      uint64     // guarded by mu; the last write loss that is settled, perhaps not yet in the log
	failed    bool       // guarded by mu; a change has failed, and may still be on its way
}

// A batch counts those changes of a session that began between two claims of its siblings.
type batch struct {
	count int
	over  chan struct{} // closed when count drops to 0; nil unless a sibling waits
}

func newClient(who sheep.Initiator, number uint64) *client {
	return &client{who: who, number: number, turn: make(chan struct{}, 1)}
}

// add adds a session. The client may have written through another gateway before.
//
// The barriers are set now, and not with the first change. So connections that a client opens together
// never wait for each other's backlog while they hold the memory that it needs.
func (c *client) add(s *Session) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, older := range c.sessions {
		if older.barrier == nil {
			continue
		}
		if passed := older.barrier(); passed != nil {
			s.follows = append(s.follows, passed)
		}
	}
	c.sessions, c.unflushed = append(c.sessions, s), 0
	c.events++
}

// remove returns how many sessions are left.
func (c *client) remove(s *Session) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.sessions = slices.DeleteFunc(c.sessions, func(o *Session) bool { return o == s })
	return len(c.sessions)
}

// begin counts a change of s as in flight, unless s may not change the disk any more.
func (c *client) begin(s *Session, deferred bool) (*batch, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := s.refused.Load(); err != nil {
		return nil, *err
	}
	if deferred && c.unflushed == flushed {
		c.unflushed = s.host.cluster.Index()
	}
	b := s.batches[len(s.batches)-1]
	b.count++
	c.inflight++
	c.events++
	return b, nil
}

// end ends a change that begin has counted.
func (c *client) end(s *Session, b *batch, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.inflight--
	c.failed = c.failed || !ok
	if b.count--; b.count == 0 && b.over != nil {
		close(b.over)
		s.batches = slices.DeleteFunc(s.batches, func(o *batch) bool { return o == b })
	}
}

// awaitOlder returns when the changes have ended that the sessions before s have begun so far, or
// had received at its birth. s may be the successor of one of them, whose client has given those
// changes up. One that has hung up begins no further change, though its socket may still have some.
// Nor does any, if s seizes the disk.
func (c *client) awaitOlder(ctx context.Context, s *Session) error {
	if err := awaitAll(ctx, s.follows); err != nil {
		return err
	}
	var ends []<-chan struct{}
	c.mu.Lock()
	for _, older := range c.sessions[:max(slices.Index(c.sessions, s), 0)] {
		if s.seizes || wire.HungUp(older.socket) {
			older.refused.CompareAndSwap(nil, new(sheep.ErrOvertaken))
		}
		if last := older.batches[len(older.batches)-1]; last.count > 0 {
			last.over = make(chan struct{})
			older.batches = append(older.batches, new(batch))
		}
		for _, b := range older.batches[:len(older.batches)-1] {
			ends = append(ends, b.over)
		}
	}
	c.mu.Unlock()
	return awaitAll(ctx, ends)
}

func awaitAll(ctx context.Context, ends []<-chan struct{}) error {
	for _, over := range ends {
		select {
		case <-over:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

// takeTurn waits until no sibling claims the disk or gives it back. The caller calls endTurn.
func (c *client) takeTurn(ctx context.Context) error {
	select {
	case c.turn <- struct{}{}:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (c *client) endTurn() { <-c.turn }

// beginFlush returns the mark for endFlush; 0 if the flush cannot cover all changes.
func (c *client) beginFlush() (mark uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.inflight > 0 {
		return 0
	}
	return c.events
}

// endFlush records a flush that has reached the stores. hit says that the loss of the standing
// may have taken writes of the client. spared says that it cannot have, and that the log should
// know.
func (c *client) endFlush(mark uint64, s access.Standing) (hit, spared bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !s.Claimant {
		c.unflushed = 0 // this gateway does not know what the client has written elsewhere
	}
	if s.Loss > c.told {
		if s.Loss > c.unflushed {
			return true, false
		}
		c.told, spared = s.Loss, true
	}
	if mark == c.events {
		c.unflushed = flushed
	}
	return false, spared
}

// tell records that the client has received the error for a loss.
func (c *client) tell(loss uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.told = max(c.told, loss)
}

// A farewell says what the end of one session means for its client.
type farewell struct {
	last       bool // no other session is left
	lastWriter bool // none is left that has changed the disk
	flushed    bool // all writes of the client are flushed
	failed     bool // see client.failed
}

func (c *client) farewell(s *Session) farewell {
	c.mu.Lock()
	defer c.mu.Unlock()
	return farewell{
		last: len(c.sessions) == 1, flushed: c.unflushed == flushed, failed: c.failed || c.inflight > 0,
		lastWriter: !slices.ContainsFunc(c.sessions, func(o *Session) bool { return o != s && o.wrote.Load() }),
	}
}
