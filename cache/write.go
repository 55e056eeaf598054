package cache

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"sheepdog/sheep"
)

// Write implements sheep.Objects. The cache holds back only deferred overwrites of data
// objects with Ref.Cache, and only while it has room. Every other write is at the next link
// when Write returns.
func (c *Cache) Write(ctx context.Context, ref sheep.Ref, w *sheep.Write) error {
	if uint64(w.Off)+uint64(w.Len()) > uint64(ref.Size) {
		return fmt.Errorf("%w: %d bytes at %d of object %v", sheep.ErrInvalid, w.Len(), w.Off, ref.ID)
	}
	if ref.Cache && !w.Durable && !w.Create && len(w.Data) > 0 && ref.ID.Kind() == sheep.KindData {
		if done, err := c.writeBack(ctx, ref, w); done || err != nil {
			return err
		}
	}
	b := bypass{from: w.Off, to: w.Off + w.Len()}
	if w.Create {
		b = bypass{to: whole}
	}
	if err := c.beginBypass(ctx, ref, &b); err != nil {
		return fmt.Errorf("write object %v: %w", ref.ID, err)
	}
	defer c.endBypass(&b)
	return c.next.Write(ctx, ref, w)
}

// Remove implements sheep.Objects.
func (c *Cache) Remove(ctx context.Context, ref sheep.Ref) error {
	b := bypass{to: whole}
	if err := c.beginBypass(ctx, ref, &b); err != nil {
		return fmt.Errorf("remove object %v: %w", ref.ID, err)
	}
	defer c.endBypass(&b)
	return c.next.Remove(ctx, ref)
}

// writeBack tries to hold a write back. If it is not done, the write has to pass through.
// The next link then reports what is wrong with the object or the ownership.
func (c *Cache) writeBack(ctx context.Context, ref sheep.Ref, w *sheep.Write) (done bool, err error) {
	c.mu.Lock()
	v := c.volume(ref.ID.VDI())
	o := v.object(ref.ID)
	room := c.failure == nil && !c.retired && c.backlog+int64(len(w.Data)) <= c.backlogLimit()
	exists, version, open := o.exists, o.version, v.accepting
	c.mu.Unlock()
	if !room {
		return false, nil
	}
	if !exists || !open {
		waiting := ref.Caller.Waiting(ctx)
		ready := (exists || c.probe(waiting, ref, o, version)) && (open || c.ensureTicket(waiting, v, ref))
		if err := context.Cause(waiting); err != nil || !ready {
			return false, err
		}
	}
	return c.appendWrite(v, ref, w)
}

// backlogLimit returns the backlog beyond which writes pass through. The background pushes
// from half of it on.
func (c *Cache) backlogLimit() int64 { return min(c.cfg.Size/2, maxBacklog) }

// probe reports whether the cluster has the object. A push to a missing one could never
// succeed.
func (c *Cache) probe(ctx context.Context, ref sheep.Ref, o *object, version uint64) bool {
	ref.Generation = 0
	err := c.next.Read(ctx, ref, make([]byte, 1), 0)
	c.mu.Lock()
	defer c.mu.Unlock()
	o.exists = o.exists || err == nil && o.current(version)
	return o.exists
}

// appendWrite makes a record of w. The appender's mutex spans the check, the disk and the
// index, so the numbers of a volume's writes have no gaps.
func (c *Cache) appendWrite(v *volume, ref sheep.Ref, w *sheep.Write) (done bool, err error) {
	r := newRecord(w.Off, w.Data)
	buf := c.buffers.Get(headerSize(len(w.Data)) + len(w.Data))
	defer c.buffers.Put(buf)
	copy(buf.B[headerSize(len(w.Data)):], w.Data)

	c.writes.mu.Lock()
	defer c.writes.mu.Unlock()
	c.mu.Lock()
	ok := v.accepting && v.ref.Generation == ref.Generation && v.object(ref.ID).exists
	r.seq = v.last + 1
	h := header{size: uint32(c.padded(len(buf.B))), ticket: v.ticket, id: ref.ID}
	c.mu.Unlock()
	h.append(buf.B[:0], r)
	if !ok || !c.append(&c.writes, r, buf.B) {
		return false, nil
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	if v.released {
		r.segment.holds--
		return false, fmt.Errorf("write object %v: %w", ref.ID, sheep.ErrStaleOwner)
	}
	c.enterWrite(v, ref.ID, r)
	if !v.tending && c.backlog >= c.backlogLimit()/2 {
		c.wake()
	}
	return true, nil
}

// enterWrite makes r the latest write of v. r keeps its hold on its segment until it is
// pushed. The caller holds mu.
func (c *Cache) enterWrite(v *volume, id sheep.ObjectID, r *record) {
	c.space.enter(r, v.object(id))
	r.object.replace(r.from, r.to, r)
	v.last, v.written, v.pending = r.seq, time.Now(), append(v.pending, r)
	r.written = v.written
	c.backlog += r.cost()
}

// whole is the end of the range of a creation or removal.
const whole = math.MaxUint32

// A bypass is a change of the bytes [from, to) that passes through the cache.
type bypass struct {
	object   *object
	from, to uint32
}

// beginBypass returns when neither a push nor a replay can overwrite the bytes of b. After
// success the caller must call endBypass.
func (c *Cache) beginBypass(ctx context.Context, ref sheep.Ref, b *bypass) error {
	c.mu.Lock()
	v := c.volume(ref.ID.VDI())
	o := v.object(ref.ID)
	o.changing++
	o.exists = o.exists && b.to != whole
	c.mu.Unlock()
	if b.to == whole {
		c.awaitAppend() // the gateway does not order every removal after the writes
	}

	c.mu.Lock()
	i, j := o.overlap(b.from, b.to)
	push := v.closing() || slices.ContainsFunc(o.extents[i:j], v.dirty)
	wait := ref.ID.Kind() == sheep.KindData && (push || v.synced < v.durable)
	c.mu.Unlock()
	var err error
	if wait {
		err = c.serially(ref.Caller.Waiting(ctx), v, func(ctx context.Context, v *volume) error {
			if push {
				if err := c.push(ctx, v); err != nil {
					return err
				}
			}
			c.syncCheckpoint(v)
			return c.closeIfDue(ctx, v)
		})
	}
	if b.object = o; err != nil {
		c.endBypass(&bypass{object: o}) // no bytes: the dirty ones stay
	}
	return err
}

// endBypass drops the cached bytes of b. Even a failed change may have altered them.
func (c *Cache) endBypass(b *bypass) {
	c.mu.Lock()
	defer c.mu.Unlock()
	b.object.replace(b.from, b.to, nil)
	b.object.changing--
	b.object.version++
}

// awaitAppend returns when a write that has passed its check is in the index.
func (c *Cache) awaitAppend() {
	c.writes.mu.Lock()
	defer c.writes.mu.Unlock()
}
