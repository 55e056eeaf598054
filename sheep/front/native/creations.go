package native

import "sync"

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
