package blockdev

import (
	"context"
	"sync"

	"sheepdog/sheep"
)

// cachedSlots is how many slots a page of a mapCache has.
const cachedSlots = 4096

// A mapCache holds pages of the map of one inode. Three rules keep it coherent.
//
// A new version drops all pages. A write to the map updates the cached pages before it
// is answered. Writes that arrive while a page loads are applied, in their order, when
// the load ends.
type mapCache struct {
	limit int // pages at most, those being read not counted

	mu      sync.Mutex
	version uint64              // guarded by mu, as is what follows
	pages   map[uint32]*mapPage // by number
}

// A mapPage is a part of a map. Its fields are guarded by the cache's mu, except
// for slots while the page is being read.
type mapPage struct {
	loaded chan struct{} // closed when it has been read, or could not be
	ready  bool
	used   bool                   // since the last pass of evict
	missed map[uint32]sheep.VDIID // written while the page was being read
	slots  [cachedSlots]sheep.VDIID
}

// adopt drops the pages of another version. The caller holds c.mu.
func (c *mapCache) adopt(version uint64) {
	if c.version != version || c.pages == nil {
		c.version = version
		c.pages = make(map[uint32]*mapPage)
	}
}

// find copies the slots from first on into owners, if their page is cached. Otherwise it
// returns the loading page. If mine is true, the caller must read the page and call
// endLoad.
func (c *mapCache) find(version uint64, first uint32, owners []sheep.VDIID) (p *mapPage, mine, found bool) {
	number := first / cachedSlots
	c.mu.Lock()
	defer c.mu.Unlock()
	c.adopt(version)
	p = c.pages[number]
	switch {
	case p == nil:
		p = &mapPage{loaded: make(chan struct{})}
		c.pages[number] = p
		return p, true, false
	case !p.ready:
		return p, false, false
	}
	p.used = true
	copy(owners, p.slots[first%cachedSlots:])
	return p, false, true
}

// endLoad wakes the waiters of p, and keeps p if the version has not changed (fresh). It
// reports whether it has filled owners with the slots from first on.
func (c *mapCache) endLoad(p *mapPage, first uint32, owners []sheep.VDIID, fresh bool) bool {
	number := first / cachedSlots
	c.mu.Lock()
	defer c.mu.Unlock()
	defer close(p.loaded)
	if c.pages[number] != p {
		return false
	}
	if !fresh {
		delete(c.pages, number)
		return false
	}
	for i, owner := range p.missed {
		p.slots[i] = owner
	}
	p.missed = nil
	p.ready, p.used = true, true
	copy(owners, p.slots[first%cachedSlots:])
	c.evict(number)
	return true
}

// evict drops pages above the limit, and gives recently used ones a second chance. The
// caller holds c.mu.
func (c *mapCache) evict(except uint32) {
	for len(c.pages) > c.limit {
		victim, found := uint32(0), false
		for number, p := range c.pages {
			if !p.ready || number == except {
				continue
			}
			victim, found = number, true
			if !p.used {
				break
			}
			p.used = false
		}
		if !found {
			return
		}
		delete(c.pages, victim)
	}
}

// written is the callback of WatchMap. With nil owners it drops all pages.
func (c *mapCache) written(first uint32, owners []sheep.VDIID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if owners == nil {
		c.pages = nil
		return
	}
	if len(c.pages) == 0 {
		return
	}
	var p *mapPage
	for i, owner := range owners {
		at := first + uint32(i)
		if i == 0 || at%cachedSlots == 0 {
			p = c.pages[at/cachedSlots]
		}
		switch {
		case p == nil:
		case p.ready:
			p.slots[at%cachedSlots] = owner
		default:
			if p.missed == nil {
				p.missed = make(map[uint32]sheep.VDIID)
			}
			p.missed[at%cachedSlots] = owner
		}
	}
}

// forget drops the page of slot i, which has named a missing object.
func (c *mapCache) forget(i uint32) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.pages, i/cachedSlots)
}

// forgetAll drops all pages, including those that are loading.
func (c *mapCache) forgetAll() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.pages = nil
}

// wait returns when the page has been read.
func (p *mapPage) wait(ctx context.Context) error {
	select {
	case <-p.loaded:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
