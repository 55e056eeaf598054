package cache

import (
	"context"
	"fmt"

	"sheepdog/sheep"
)

// maxReadAhead bounds the bytes that a sequential read pulls beyond its end.
const maxReadAhead = 1 << 20

// A pull is the part of a read that goes to the cluster.
type pull struct {
	object   *object
	version  uint64
	from, to uint32    // spans all bytes that the cache lacks; empty for a hit
	ahead    uint32    // bytes to read beyond to
	keep     *appender // takes the bytes; nil if they are not worth the space
}

// Read implements sheep.Objects. A read without Ref.Cache takes only dirty bytes from the
// cache, and leaves nothing in it.
func (c *Cache) Read(ctx context.Context, ref sheep.Ref, p []byte, off uint32) error {
	if len(p) == 0 || off >= ref.Size {
		return c.next.Read(ctx, ref, p, off)
	}
	inside := min(len(p), int(ref.Size-off))
	clear(p[inside:])
	p = p[:inside]

	held, missing := c.lookup(make([]extent, 0, 4), ref, off, off+uint32(len(p)))
	defer unpin(held)
	if missing.from < missing.to {
		if err := c.pull(ctx, ref, missing, p[missing.from-off:missing.to-off]); err != nil {
			return err
		}
	}
	err := c.load(held, p, off)
	if err != nil && ref.Cache {
		ref.Cache = false // the cluster has all but the dirty bytes
		return c.Read(ctx, ref, p, off)
	}
	if err != nil {
		return fmt.Errorf("read object %v: %w", ref.ID, err)
	}
	return nil
}

// lookup appends the usable extents of the bytes [from, to) to held, and pins them. The
// pull reaches from the first missing byte to the end, because one request costs less than
// one for each hole. The caller lays the held extents over it.
func (c *Cache) lookup(held []extent, ref sheep.Ref, from, to uint32) ([]extent, pull) {
	c.mu.Lock()
	defer c.mu.Unlock()
	missing, cached := pull{from: from, to: to}, ref.Cache && c.failure == nil
	if v := c.volumes[ref.ID.VDI()]; !cached && (v == nil || len(v.pending) == 0) {
		return held, missing
	}
	v := c.volume(ref.ID.VDI())
	o := v.object(ref.ID)
	i, j := o.overlap(from, to)
	for _, e := range o.extents[i:j] {
		if !cached && !v.dirty(e) {
			continue
		}
		e.from, e.to = max(e.from, from), min(e.to, to)
		e.record.segment.pin()
		e.record.segment.credit += int64(e.to - e.from)
		if held = append(held, e); e.from == missing.from {
			missing.from = e.to
		}
	}
	if cached {
		c.admit(v, o, &missing, from, ref.Size)
	}
	return held, missing
}

// admit counts a read that began at from, and decides what the cache keeps of its pull.
// size is that of the object. A crowded cache keeps a random miss only the second time, so
// a working set that does not fit costs few writes. The caller holds mu.
func (c *Cache) admit(v *volume, o *object, m *pull, from, size uint32) {
	if from != o.readEnd {
		o.streak = 0
	}
	streak := o.streak
	o.readEnd, o.streak = m.to, streak+m.to-from
	if m.from == m.to {
		v.hits++
		c.hits++
		return
	}
	v.misses++
	c.misses++
	m.object, m.version = o, o.version
	if !o.readingAhead {
		m.ahead = min(2*min(streak, maxReadAhead/2), size-m.to)
		o.readingAhead = m.ahead > 0
	}
	switch {
	case m.ahead > 0 || !c.space.crowded():
		m.keep = &c.pulls
	case c.space.ghosts.recall(o.id, m.from):
		m.keep = &c.repeats
	}
}

// pull reads m from the cluster into p.
func (c *Cache) pull(ctx context.Context, ref sheep.Ref, m pull, p []byte) error {
	data := p
	if m.ahead > 0 {
		buf := c.buffers.Get(len(p) + int(m.ahead))
		data = buf.B
		defer func() {
			copy(p, data)
			c.buffers.Put(buf)
			c.mu.Lock()
			defer c.mu.Unlock()
			m.object.readingAhead = false
		}()
	}
	err := c.next.Read(ctx, ref, data, m.from)
	if err == nil && m.keep != nil {
		c.keep(m, data)
	}
	return err
}

// keep stores pulled bytes, if there is room and they are still true.
func (c *Cache) keep(m pull, data []byte) {
	r := newRecord(m.from, data)
	m.keep.mu.Lock()
	defer m.keep.mu.Unlock()
	if !c.append(m.keep, r, data) {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	r.segment.holds--
	if o := m.object; o.current(m.version) {
		c.space.enter(r, o)
		r.segment.credit -= int64(m.ahead) // the first read of these bytes is no reuse
		o.fill(r)
		o.exists = true
	}
}
