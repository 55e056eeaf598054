package vdi

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"sheepdog/sheep"
	"sheepdog/sheep/volume/inode"
)

// A new object enters the map last. Until then its slot shows a hole, or the parent's object.
// A request that acts on the slot alone never meets the creation's range lock. So it could
// overtake a creation whose client has given up, and the older data would appear afterwards.

// creations lists the data objects that this gateway is creating as the owner.
type creations struct {
	count atomic.Int32 // len(ids); most requests need no more

	mu  sync.Mutex
	ids []sheep.ObjectID // guarded by mu
}

// begin lists id until end is called. The caller holds the lock of the whole object.
func (c *creations) begin(id sheep.ObjectID) (end func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ids = append(c.ids, id)
	c.count.Add(1)
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.ids = slices.DeleteFunc(c.ids, func(other sheep.ObjectID) bool { return other == id })
		c.count.Add(-1)
	}
}

// within returns the listed objects among the n objects of v from index first on.
func (c *creations) within(v sheep.VDIID, first uint32, n int) (ids []sheep.ObjectID) {
	if c.count.Load() == 0 {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, id := range c.ids {
		if id.VDI() == v && id.Index()-first < uint32(n) {
			ids = append(ids, id)
		}
	}
	return ids
}

// AwaitCreations returns when the creations that this gateway has begun for n slots of v,
// from first on, have ended. It waits by reading each object through via, so the caller's
// deadline applies.
func (g *Guard) AwaitCreations(ctx context.Context, via inode.Reader, v sheep.VDIID, first uint32, n int) error {
	for _, id := range g.creations.within(v, first, n) {
		ref, _, err := g.resolve(ctx, id)
		if err == nil {
			err = ignoreMissing(via.Read(ctx, ref, make([]byte, 1), 0))
		}
		if err != nil {
			return err
		}
	}
	return nil
}
