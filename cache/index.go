package cache

import (
	"maps"
	"slices"
	"sort"
	"time"

	"golang.org/x/sync/semaphore"

	"sheepdog/sheep"
)

// minObjects is how many objects without cached bytes a volume remembers at least.
const minObjects = 4096

// A volume is what the cache holds of one VDI. Cache.mu guards it.
type volume struct {
	id  sheep.VDIID
	job *semaphore.Weighted // held by the job that pushes, or changes the ticket

	objects  map[sheep.ObjectID]*object
	pruneAt  int // number of objects at which the empty ones are forgotten
	released bool

	// Only the job changes these, so it reads them without the mutex.
	ticket    sheep.Ticket // 0 if none is open
	ref       sheep.Ref    // policy, size and generation for pushes
	opened    time.Time    // when the ticket began
	recovered bool         // a crash has lost no record of the ticket

	accepting bool // the ticket takes new writes

	// Writes are numbered from 1. Always synced ≤ durable ≤ last.
	last    uint64    // the latest write
	durable uint64    // the cluster has all writes up to this one durably
	synced  uint64    // what a synced checkpoint says of durable
	pending []*record // the writes after durable, in order

	written  time.Time // when the latest write came
	tending  bool      // the background works on the volume
	pushErr  error     // of the latest push
	failedAt time.Time // when that push failed
	losses   int       // how often the cache has dropped dirty data

	hits, misses uint64
}

func newVolume(id sheep.VDIID) *volume {
	return &volume{id: id, job: semaphore.NewWeighted(1), objects: make(map[sheep.ObjectID]*object)}
}

// volume returns the volume of a VDI, and makes it if there is none. The caller holds mu.
func (c *Cache) volume(id sheep.VDIID) *volume {
	v := c.volumes[id]
	if v == nil {
		v = newVolume(id)
		c.volumes[id] = v
	}
	return v
}

// closing reports whether the ticket has to be closed before the VDI changes again.
func (v *volume) closing() bool { return v.ticket != 0 && !v.accepting }

// dirty reports whether the cluster may lack the bytes of e. They stay dirty during their
// push, until the next link has flushed.
func (v *volume) dirty(e extent) bool { return e.record.seq > v.durable }

// object returns the entry of an object, and makes it if there is none. An empty entry
// saves the next write its probe, so such entries are pruned only in bulk. A pull that
// fills a pruned entry does no harm: nobody finds it.
func (v *volume) object(id sheep.ObjectID) *object {
	if o := v.objects[id]; o != nil {
		return o
	}
	if len(v.objects) >= v.pruneAt {
		maps.DeleteFunc(v.objects, func(_ sheep.ObjectID, o *object) bool { return len(o.extents) == 0 && o.changing == 0 })
		v.pruneAt = 2*len(v.objects) + minObjects
	}
	o := &object{id: id}
	v.objects[id] = o
	return o
}

// dropClean removes all clean extents, and outdates the pulls in flight. Their space stays
// taken until reclaim reaches their segments.
func (v *volume) dropClean() {
	for _, o := range v.objects {
		o.extents = slices.DeleteFunc(o.extents, func(e extent) bool { return !v.dirty(e) })
		o.version++
	}
}

// An object is what the cache holds of one object. Cache.mu guards it.
type object struct {
	id      sheep.ObjectID
	extents []extent // ascending and disjoint
	exists  bool     // the cluster is known to have the object

	// A read of the cluster is outdated if version has grown since it began, or if a
	// change is passing through.
	version  uint64
	changing int

	readEnd      uint32 // where the latest read ended
	streak       uint32 // bytes that were read in sequence up to there
	readingAhead bool
}

// An extent says that a record has the bytes [from, to) of an object.
type extent struct {
	from, to uint32
	record   *record
}

// current reports whether a read of the cluster that began at version is still true.
func (o *object) current(version uint64) bool { return o.version == version && o.changing == 0 }

// overlap returns the positions [i, j) of the extents that overlap the bytes [from, to).
func (o *object) overlap(from, to uint32) (i, j int) {
	i = sort.Search(len(o.extents), func(i int) bool { return o.extents[i].to > from })
	for j = i; j < len(o.extents) && o.extents[j].from < to; {
		j++
	}
	return i, j
}

// replace puts r in the place of the bytes [from, to). A nil r leaves a hole.
func (o *object) replace(from, to uint32, r *record) {
	i, j := o.overlap(from, to)
	with := make([]extent, 0, 3)
	if i < j && o.extents[i].from < from {
		with = append(with, extent{o.extents[i].from, from, o.extents[i].record})
	}
	if r != nil {
		with = append(with, extent{from, to, r})
	}
	if i < j && o.extents[j-1].to > to {
		with = append(with, extent{to, o.extents[j-1].to, o.extents[j-1].record})
	}
	o.extents = slices.Replace(o.extents, i, j, with...)
}

// fill puts r into the holes of its range. The extents that are there may be newer.
func (o *object) fill(r *record) {
	i, j := o.overlap(r.from, r.to)
	with, at := make([]extent, 0, 3), r.from
	for _, e := range o.extents[i:j] {
		if at < e.from {
			with = append(with, extent{at, e.from, r})
		}
		with, at = append(with, e), e.to
	}
	if at < r.to {
		with = append(with, extent{at, r.to, r})
	}
	o.extents = slices.Replace(o.extents, i, j, with...)
}

// forget removes the extents of r.
func (o *object) forget(r *record) {
	i, j := o.overlap(r.from, r.to)
	kept := slices.DeleteFunc(o.extents[i:j], func(e extent) bool { return e.record == r })
	if o.extents = slices.Delete(o.extents, i+len(kept), j); len(o.extents) == 0 {
		o.extents = nil
	}
}
