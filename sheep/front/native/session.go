package native

import (
	"sync"
	"sync/atomic"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/front/audit"
	"sheepdog/sheep/rpc/proto"
)

// A Session is the state of a connection between requests: its peer, its disks, and the
// VDIs with deferred writes. The server flushes these VDIs when the client goes, because
// qemu-img convert never does.
type Session struct {
	peer atomic.Pointer[peer] // who is at the other end, once it has said so
	used atomic.Bool          // it has sent a request
	left bool                 // the client itself has closed the connection; set before Handler.Closed

	began    time.Time     // set once
	emptying atomic.Bool   // see emptiesDisk
	head     atomic.Uint32 // see diskOf

	creations creations
	disks     openDisks

	mu       sync.Mutex
	deferred map[sheep.VDIID]struct{} // guarded by mu
	unlocks  map[string]audit.Event   // guarded by mu; by name, the lines for the end of its locks
	locks    uint64                   // guarded by mu; the number that its locks end with; 0 if it has taken none
}

// A peer is the sheep at the other end of a connection.
type peer struct {
	hello  proto.Hello
	owner  Owner       // serves what it forwards
	number uint64      // of the connection, among those of other sheep
	leads  atomic.Bool // the connection has fenced its predecessor
}

// number returns the session's number for cluster.LockRequest. The first call gets it from
// next.
func (s *Session) number(next func() uint64) uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.locks == 0 {
		s.locks = next()
	}
	return s.locks
}

// locking returns the session's number, or 0 if it has asked for no session lock.
func (s *Session) locking() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.locks
}

// Deferred marks vdi as having deferred writes.
func (s *Session) Deferred(vdi sheep.VDIID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.deferred == nil {
		s.deferred = make(map[sheep.VDIID]struct{})
	}
	s.deferred[vdi] = struct{}{}
}

// Flushing clears the mark of vdi. The caller does that before the flush, so a concurrent
// write sets it again.
func (s *Session) Flushing(vdi sheep.VDIID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.deferred, vdi)
}

// Unflushed returns the marked VDIs, in no order.
func (s *Session) Unflushed() []sheep.VDIID {
	s.mu.Lock()
	defer s.mu.Unlock()
	var ids []sheep.VDIID
	for id := range s.deferred {
		ids = append(ids, id)
	}
	return ids
}

// When a creation succeeds, QEMU enters the object in the map of its current head. A
// read-only answer makes QEMU switch to the new head. If a creation in the old head
// succeeded after that, the new map would name an object that does not exist, and the
// write would be lost.
//
// So a session delays a read-only answer while any of its creations may still succeed.

// creations counts the in-flight creations of one session.
type creations struct {
	mu   sync.Mutex
	n    int           // guarded by mu
	none chan struct{} // guarded by mu; closed when n becomes 0; nil if nobody waits
}

func (c *creations) begin() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.n++
}

// end ends a creation that is answered, or refused.
func (c *creations) end() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.n--; c.n == 0 && c.none != nil {
		close(c.none)
		c.none = nil
	}
}

// wait returns when no creation is in flight.
func (c *creations) wait() {
	c.mu.Lock()
	if c.n == 0 {
		c.mu.Unlock()
		return
	}
	if c.none == nil {
		c.none = make(chan struct{})
	}
	none := c.none
	c.mu.Unlock()
	<-none
}
