package catalog

import (
	"maps"
	"slices"

	"sheepdog/sheep"
)

// The entry of a new file says nothing of its space, and a crash may leave that file empty. After
// its first sync the entry is durable. It is measured while the file is not being written.

// Measure records that the object's file takes so many bytes.
func (c *Catalog) Measure(id sheep.ObjectID, bytes uint64) {
	c.changeSpace(id, func(uint16) uint16 { return encodeSpace(bytes) })
}

// MarkDurable records that no crash can leave the object's file empty.
func (c *Catalog) MarkDurable(id sheep.ObjectID) {
	c.changeSpace(id, func(space uint16) uint16 { return max(space, durable) })
}

// Unmeasure forgets the space of the object's file.
func (c *Catalog) Unmeasure(id sheep.ObjectID) {
	c.changeSpace(id, func(space uint16) uint16 { return min(space, durable) })
}

// Measured reports whether the entry has the space of its file.
func (e Entry) Measured() bool { return e.space > durable }

// Durable reports whether MarkDurable or Measure has been called for the file.
func (e Entry) Durable() bool { return e.space >= durable }

func (c *Catalog) changeSpace(id sheep.ObjectID, change func(uint16) uint16) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e, ok := c.entries[id]; ok {
		e.space = change(e.space)
		c.set(id, e)
	}
}

// Unmeasured returns the objects whose space is not recorded, ascending.
func (c *Catalog) Unmeasured() []sheep.ObjectID {
	c.mu.Lock()
	ids := slices.Collect(maps.Keys(c.unmeasured))
	c.mu.Unlock()
	slices.Sort(ids)
	return ids
}

// Used returns the bytes of the measured files on each disk, without those of except. It adds the
// objects that are not measured to except.
func (c *Catalog) Used(except map[sheep.ObjectID]struct{}) map[uint32]uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	used := maps.Clone(c.used)
	for id := range except {
		e := c.entries[id]
		used[e.Disk] -= decodeSpace(e.space)
	}
	maps.Copy(except, c.unmeasured)
	return used
}

// Len returns the number of entries.
func (c *Catalog) Len() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.entries)
}

func (c *Catalog) count(id sheep.ObjectID, e Entry) {
	if !e.Measured() {
		c.unmeasured[id] = struct{}{}
	}
	c.used[e.Disk] += decodeSpace(e.space)
}

func (c *Catalog) uncount(id sheep.ObjectID, e Entry) {
	delete(c.unmeasured, id)
	c.used[e.Disk] -= decodeSpace(e.space)
}

// The space has 14 bits. The highest two choose the unit, and the others count these units. Without
// a unit the space is not known.
const (
	durable   = 1
	countBits = 12
	maxCount  = 1<<countBits - 1
)

var spaceUnits = [...]uint64{1: 4 << 10, 2: 64 << 10, 3: 2 << 20}

// encodeSpace rounds up to the smallest unit that fits. That is exact below 16 MiB.
func encodeSpace(bytes uint64) uint16 {
	for unit := uint16(1); ; unit++ {
		count := (bytes + spaceUnits[unit] - 1) / spaceUnits[unit]
		if count <= maxCount || int(unit) == len(spaceUnits)-1 {
			return unit<<countBits | uint16(min(count, maxCount))
		}
	}
}

func decodeSpace(space uint16) uint64 { return spaceUnits[space>>countBits] * uint64(space&maxCount) }
