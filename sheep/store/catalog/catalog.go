// Package catalog says which disk of a node has the file of each object.
//
// A failed or emptied disk cannot tell what it held. A node that forgot these objects would report
// them as removed. So a store keeps a catalog beside its journal, as
// a log of changes. The catalog also decides which of two files counts after a crash
// has interrupted a move. And it remembers the space of each file, so that nobody has to look
// at all of them (space.go).
//
// The package does no I/O. The store writes the bytes that TakeLog returns.
package catalog

import (
	"sync"

	"sheepdog/sheep"
)

// An Entry describes the file of one object.
type Entry struct {
	Disk  uint32      // the number of its disk
	Epoch sheep.Epoch // an upper bound of its write epoch
	Part  uint16      // 0 for a whole copy, else the index of the strip plus one

	// space says whether the file is durable, and how much it takes: see space.go.
	space     uint16
	withdrawn bool // the log says that the object has no file
}

// A Catalog maps objects to entries. All methods may be called concurrently.
type Catalog struct {
	mu         sync.Mutex // guards the following
	entries    map[sheep.ObjectID]Entry
	used       map[uint32]uint64           // bytes of the measured files on each disk
	unmeasured map[sheep.ObjectID]struct{} // the other objects
	pending    []byte                      // records that TakeLog has not returned yet
	logged     int                         // bytes of the log
	rewrite    bool                        // the next TakeLog replaces the log
}

// New returns an empty catalog.
func New() *Catalog {
	c := new(Catalog)
	c.Clear()
	return c
}

// SetAll makes entries the content of the catalog. It takes over the map.
func (c *Catalog) SetAll(entries map[sheep.ObjectID]Entry) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.entries, c.rewrite = entries, true
	c.used, c.unmeasured = make(map[uint32]uint64), make(map[sheep.ObjectID]struct{})
	for id, e := range entries {
		c.count(id, e)
	}
}

// Changed reports whether the log lacks a change.
func (c *Catalog) Changed() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.rewrite || len(c.pending) > 0
}

// Clear removes all entries.
func (c *Catalog) Clear() { c.SetAll(make(map[sheep.ObjectID]Entry)) }

// Lookup returns the entry of an object, or the zero Entry and false.
func (c *Catalog) Lookup(id sheep.ObjectID) (Entry, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	e, ok := c.entries[id]
	return e, ok
}

// Select returns the objects that match, in no order. match must not call the catalog.
func (c *Catalog) Select(match func(sheep.ObjectID, Entry) bool) (ids []sheep.ObjectID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for id, e := range c.entries {
		if match(id, e) {
			ids = append(ids, id)
		}
	}
	return ids
}

// Set gives an object the entry e.
func (c *Catalog) Set(id sheep.ObjectID, e Entry) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.set(id, e)
}

func (c *Catalog) set(id sheep.ObjectID, e Entry) {
	if old, ok := c.entries[id]; !ok || old != e {
		c.uncount(id, old)
		c.count(id, e)
		c.entries[id] = e
		c.pending = appendRecord(c.pending, id, e, len(c.pending) == 0)
	}
}

// Raise raises the epoch in the object's entry, if it has one.
func (c *Catalog) Raise(id sheep.ObjectID, epoch sheep.Epoch) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e, ok := c.entries[id]; ok {
		e.Epoch = max(e.Epoch, epoch)
		c.set(id, e)
	}
}

// Withdraw removes an object from the log only. Lookup still finds its file until Delete.
func (c *Catalog) Withdraw(id sheep.ObjectID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.withdraw(id)
}

func (c *Catalog) withdraw(id sheep.ObjectID) {
	if e, ok := c.entries[id]; ok {
		e.withdrawn = true
		c.set(id, e)
	}
}

// Delete removes the entry of an object.
func (c *Catalog) Delete(id sheep.ObjectID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.withdraw(id)
	c.uncount(id, c.entries[id])
	delete(c.entries, id)
}
