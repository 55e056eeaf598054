package cache

import (
	"hash/maphash"
	"slices"

	"sheepdog/sheep"
)

const (
	// segments is the number of segments that fill a cache. Each one is an open file.
	segments       = 128
	minSegmentSize = 64 << 10

	// maxRecords bounds the memory of the index, at about 130 bytes for each record.
	maxRecords = 1 << 20
)

// space decides which segments stay. The policy is 2Q, applied to segments so that reclaim
// copies nothing. New segments enter the recent queue. One that reaches its end moves to
// the frequent queue if reads have reused it, and goes otherwise. A scan reuses nothing, so
// it displaces only the recent queue.
type space struct {
	limit, segmentSize int64 // bytes; set once

	used             int64 // bytes, reservations included
	records          int
	recent, frequent []*segment // the oldest first
	ghosts           ghosts
}

func newSpace(size int64) space {
	segmentSize := max(size/segments, minSegmentSize)
	return space{
		limit:       size - (size/segmentSize+4)*blockSize, // the last block of each file is partly empty
		segmentSize: segmentSize,
		ghosts:      ghosts{seed: maphash.MakeSeed(), slots: make([]uint32, min(size/blockSize, maxRecords)/8)},
	}
}

func (s *space) fits(n int64) bool { return s.used+n <= s.limit && s.records < maxRecords }

// crowded reports whether new bytes would soon displace others.
func (s *space) crowded() bool {
	return s.used+3*s.segmentSize > s.limit || s.records+3*maxRecords/segments > maxRecords
}

func (s *space) enqueue(seg *segment, frequent bool) {
	if frequent {
		s.frequent = append(s.frequent, seg)
	} else {
		s.recent = append(s.recent, seg)
	}
}

// enter links a record to its object and its segment.
func (s *space) enter(r *record, o *object) {
	r.object = o
	r.segment.records = append(r.segment.records, r)
	s.records++
}

// evict takes a segment out of its queue and of the index. It returns nil if all segments
// are held.
func (s *space) evict() *segment {
	for {
		first, second := &s.recent, &s.frequent
		if 3*len(s.recent) < len(s.frequent) { // the recent queue keeps a quarter
			first, second = second, first
		}
		seg := takeOldest(first)
		if seg == nil {
			seg = takeOldest(second)
		}
		if seg == nil {
			return nil
		}
		if seg.credit > seg.size/4 {
			seg.credit = 0
			s.enqueue(seg, true)
			continue
		}
		for _, r := range seg.records {
			r.object.forget(r)
		}
		s.records -= len(seg.records)
		seg.records, seg.evicted = nil, true
		return seg
	}
}

// takeOldest removes the oldest segment without holds. It skips the others, so a VDI that
// cannot push does not stop reclaim.
func takeOldest(queue *[]*segment) *segment {
	i := slices.IndexFunc(*queue, func(s *segment) bool { return s.holds == 0 })
	if i < 0 {
		return nil
	}
	s := (*queue)[i]
	*queue = slices.Delete(*queue, i, i+1)
	return s
}

// reserve takes n bytes of the cache's size, and reports whether it has got them. It never
// waits for a push. It refuses a record that would displace half of the cache.
func (c *Cache) reserve(n int64) bool {
	for n <= c.space.limit/2 {
		c.mu.Lock()
		fits := c.space.fits(n)
		if fits {
			c.space.used += n
		}
		c.mu.Unlock()
		if fits || !c.reclaim(n) {
			return fits
		}
	}
	return false
}

// reclaim deletes segments until n more bytes fit, and reports whether they do. A cache
// that is off gives back all space that it can.
func (c *Cache) reclaim(n int64) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for !c.space.fits(n) || c.failure != nil {
		s := c.space.evict()
		if s == nil {
			return false
		}
		c.mu.Unlock()
		c.remove(s.name)
		s.unpin()
		c.mu.Lock()
		c.space.used -= s.size
	}
	return true
}

// ghosts remembers recent misses whose bytes a crowded cache did not keep. A new miss
// overwrites a random older one.
type ghosts struct {
	seed  maphash.Seed
	slots []uint32
}

// recall records a miss, and reports whether the same block was missed lately.
func (g *ghosts) recall(id sheep.ObjectID, off uint32) bool {
	h := maphash.Comparable(g.seed, [2]uint64{uint64(id), uint64(off / blockSize)})
	slot, tag := &g.slots[h%uint64(len(g.slots))], uint32(h>>32)|1
	seen := *slot == tag
	*slot = tag
	return seen
}
