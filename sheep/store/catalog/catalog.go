// Package catalog says which disk of a node has the file of each object.
//
// A failed disk cannot tell what it held. A node that forgot these objects would report them
// as removed. So a store with several disks keeps a complete catalog beside its journal, as
// a log of changes. The catalog also decides which of two files counts after a crash
// has interrupted a move.
//
// A store with one disk needs no log. Its catalog has only the strips, because the name of
// their files does not follow from the id.
//
// The package does no I/O. The store writes the bytes that TakeLog returns.
package catalog

import (
	"sync"
	"sync/atomic"

	"sheepdog/sheep"
)

// An Entry describes the file of one object.
type Entry struct {
	Disk  uint32      // the number of its disk
	Epoch sheep.Epoch // an upper bound of its write epoch
	Part  uint16      // 0 for a whole copy, else the index of the strip plus one

	withdrawn bool // the log says that the object has no file
}

// A Catalog maps objects to entries. All methods may be called concurrently.
type Catalog struct {
	complete atomic.Bool

	mu      sync.Mutex // guards the following
	entries map[sheep.ObjectID]Entry
	pending []byte // records that TakeLog has not returned yet
	logged  int    // bytes of the log
	rewrite bool   // the next TakeLog replaces the log
}

// New returns an empty catalog that keeps only strips, and no log.
func New() *Catalog { return &Catalog{entries: make(map[sheep.ObjectID]Entry)} }

// SetAll makes the catalog complete, with entries as its content. It takes over the map.
func (c *Catalog) SetAll(entries map[sheep.ObjectID]Entry) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.entries, c.rewrite = entries, true
	c.complete.Store(true)
}

// Complete reports whether the catalog has all objects and keeps a log.
func (c *Catalog) Complete() bool { return c.complete.Load() }

// Clear removes all entries.
func (c *Catalog) Clear() {
	c.mu.Lock()
	defer c.mu.Unlock()
	clear(c.entries)
	c.rewrite = c.Complete()
}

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
	switch old, ok := c.entries[id]; {
	case ok && old == e:
	case c.Complete():
		c.entries[id] = e
		c.pending = appendRecord(c.pending, id, e, len(c.pending) == 0)
	case e.Part != 0:
		c.entries[id] = e
	default:
		delete(c.entries, id)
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
	delete(c.entries, id)
}
