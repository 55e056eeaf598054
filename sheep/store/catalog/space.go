package catalog

import (
	"maps"
	"slices"

	"sheepdog/sheep"
)

// An entry is measured when it has the space of its file. The store measures only a file that is
// durable and no longer being written. So the entries that are not measured also include every
// file that a crash may have left empty.

// Measure records that the object's file takes so many bytes.
func (c *Catalog) Measure(id sheep.ObjectID, bytes uint64) { c.setSpace(id, encodeSpace(bytes)) }

// Unmeasure forgets the space of the object's file.
func (c *Catalog) Unmeasure(id sheep.ObjectID) { c.setSpace(id, 0) }

func (c *Catalog) setSpace(id sheep.ObjectID, space uint16) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e, ok := c.entries[id]; ok {
		e.space = space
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
	if e.space == 0 {
		c.unmeasured[id] = struct{}{}
	}
	c.used[e.Disk] += decodeSpace(e.space)
}

func (c *Catalog) uncount(id sheep.ObjectID, e Entry) {
	delete(c.unmeasured, id)
	c.used[e.Disk] -= decodeSpace(e.space)
}

// The space has 14 bits. It is 0 if it is unknown. Otherwise the highest two bits choose the unit,
// and the others count these units.
const (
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
