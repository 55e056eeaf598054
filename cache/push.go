package cache

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"sheepdog/sheep"
)

const (
	// maxPushing bounds the bytes, and pushWorkers the writes, that a VDI has in flight.
	// VDIs share no budget: one that waits for an absent node must not stop the others.
	maxPushing  = 16 << 20
	pushWorkers = 64

	// maxRun is the size from which a run takes no further extent. Adjacent dirty bytes of
	// an object of the default size go in one write, so a crash tears no client's write.
	maxRun = 1 << sheep.DefaultBlockShift
)

// Flush implements sheep.Flusher. Writes may go on meanwhile. If the cluster refuses a
// push, Flush returns that error and the data stays dirty. If the cache's disk has lost
// dirty data, the cluster log reports a write loss.
func (c *Cache) Flush(ctx context.Context, vdi sheep.VDIID) error {
	c.mu.Lock()
	v := c.volumes[vdi]
	if v == nil || len(v.pending) == 0 && !v.closing() {
		c.mu.Unlock()
		return c.flushNext(ctx, vdi)
	}
	losses := v.losses
	c.mu.Unlock()
	if err := c.serially(ctx, v, c.commit); err != nil {
		return fmt.Errorf("flush the cache of VDI %v: %w", vdi, err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if v.losses != losses {
		return fmt.Errorf("flush the cache of VDI %v: %w: dirty data is lost", vdi, sheep.ErrIO)
	}
	return nil
}

// Drain flushes a VDI and closes its ticket, so that its ownership can end without a
// write loss. A later write opens a new ticket.
func (c *Cache) Drain(ctx context.Context, vdi sheep.VDIID) error {
	c.mu.Lock()
	v := c.volume(vdi)
	c.mu.Unlock()
	return c.serially(ctx, v, func(ctx context.Context, v *volume) error {
		c.mu.Lock()
		v.accepting = false
		c.mu.Unlock()
		return c.commit(ctx, v)
	})
}

// Retire pushes all VDIs and closes their tickets. Later writes pass through. So the end of the
// node is no write loss, even if requests in flight keep it from giving its VDIs up.
func (c *Cache) Retire(ctx context.Context) error {
	var closing errgroup.Group
	c.mu.Lock()
	c.retired = true
	for _, v := range c.volumes {
		if v.accepting = false; v.ticket != 0 {
			closing.Go(func() error { return c.serially(ctx, v, c.closeIfDue) })
		}
	}
	c.mu.Unlock()
	return closing.Wait()
}

// flushNext flushes the next link. That also covers the deferred writes that have passed
// through.
func (c *Cache) flushNext(ctx context.Context, vdi sheep.VDIID) error {
	err := c.next.Flush(ctx, vdi)
	if errors.Is(err, sheep.ErrLostWrites) {
		c.Invalidate(vdi) // the cache may have pulled the lost bytes
	}
	return err
}

// due returns the volumes that need the background. The caller must tend each.
func (c *Cache) due() []*volume {
	c.mu.Lock()
	defer c.mu.Unlock()
	due := c.released
	c.released = nil
	for _, v := range c.volumes {
		if v.ticket == 0 || v.tending || time.Since(v.failedAt) < tick {
			continue
		}
		if time.Since(v.written) >= idleAfter && len(v.pending) == 0 {
			v.accepting = false
		}
		urgent := len(v.pending) > 0 && (time.Since(v.pending[0].written) >= maxAge || c.backlog >= c.backlogLimit()/2)
		if urgent || v.closing() {
			v.tending = true
			due = append(due, v)
		}
	}
	return due
}

// tend does the background work of v. An error stays in v.pushErr for the operator.
func (c *Cache) tend(ctx context.Context, v *volume) {
	_ = c.serially(ctx, v, func(ctx context.Context, v *volume) error {
		c.mu.Lock()
		released := v.released
		c.mu.Unlock()
		if released {
			c.abandon(v)
			return nil
		}
		return c.commit(ctx, v)
	})
	c.mu.Lock()
	defer c.mu.Unlock()
	v.tending = false
}

// commit is the job that makes all writes of v durable. A ticket without dirty data closes
// first, because the flush may wait for absent nodes.
func (c *Cache) commit(ctx context.Context, v *volume) error {
	c.mu.Lock()
	clean := len(v.pending) == 0
	c.mu.Unlock()
	if clean {
		if err := c.closeIfDue(ctx, v); err != nil {
			return err
		}
	}
	if err := c.push(ctx, v); err != nil {
		return err
	}
	defer c.expireTicket(v) // last, so that a flush does not wait for the cluster log
	return c.closeIfDue(ctx, v)
}

// push writes the dirty bytes of v to the cluster and flushes there. No client may be
// waiting, so push reports losses to the cluster log, and then goes on.
func (c *Cache) push(ctx context.Context, v *volume) error {
	err := c.pushOnce(ctx, v)
	for sheep.IsAny(err, sheep.ErrLostWrites, errUnreadable) {
		c.awaitAppend() // the report must come after all writes that it speaks of
		if err := c.cluster.ReportLoss(ctx, v.id); err != nil {
			return err
		}
		sheep.Acked(err)
		if errors.Is(err, errUnreadable) {
			c.cfg.Log.Error("the object cache has lost unflushed writes", "vdi", v.id, "err", err)
			c.mu.Lock()
			v.recovered = false
			c.discard(v)
			c.mu.Unlock()
		}
		err = c.pushOnce(ctx, v)
	}
	c.mu.Lock()
	first := v.pushErr == nil
	if v.pushErr = err; err != nil {
		v.failedAt = time.Now()
	}
	c.mu.Unlock()
	if err != nil && first && ctx.Err() == nil {
		c.cfg.Log.Warn("the object cache cannot push", "vdi", v.id, "err", err)
	}
	return err
}

// pushOnce pushes the state of v at one instant. The writes of a push are deferred, and
// one flush makes all of them durable. The records stay until then, so the push can be
// repeated if their holders die.
func (c *Cache) pushOnce(ctx context.Context, v *volume) error {
	c.mu.Lock()
	runs, durable, last := v.dirtyRuns(), v.durable, v.last
	c.mu.Unlock()
	if len(runs) == 0 {
		return c.flushNext(ctx, v.id)
	}
	c.saveCheckpoint(v, durable, last, true)
	if err := c.pushRuns(ctx, v.ref, runs); err != nil {
		return err
	}
	if err := c.flushNext(ctx, v.id); err != nil {
		return err
	}
	c.saveCheckpoint(v, last, last, false) // if a crash loses this, the replay repeats the push
	c.mu.Lock()
	defer c.mu.Unlock()
	c.markClean(v, last)
	return nil
}

// A run is a sequence of adjacent extents of one object.
type run []extent

func (r run) size() uint32 { return r[len(r)-1].to - r[0].from }

// dirtyRuns returns the dirty bytes of v.
func (v *volume) dirtyRuns() []run {
	var runs []run
	seen := make(map[*object]bool)
	for _, r := range v.pending {
		if seen[r.object] {
			continue
		}
		seen[r.object] = true
		dirty := slices.DeleteFunc(slices.Clone(r.object.extents), func(e extent) bool { return !v.dirty(e) })
		for len(dirty) > 0 {
			n := 1
			for n < len(dirty) && dirty[n].from == dirty[n-1].to && run(dirty[:n]).size() < maxRun {
				n++
			}
			runs, dirty = append(runs, dirty[:n]), dirty[n:]
		}
	}
	return runs
}

// pushRuns writes each run with one request. After an error it begins no more, but it
// waits for those in flight.
func (c *Cache) pushRuns(ctx context.Context, ref sheep.Ref, runs []run) error {
	var taken atomic.Int64
	budget := semaphore.NewWeighted(maxPushing)
	workers, healthy := errgroup.WithContext(ctx)
	for range min(len(runs), pushWorkers) {
		workers.Go(func() error {
			for i := taken.Add(1) - 1; i < int64(len(runs)); i = taken.Add(1) - 1 {
				weight := min(int64(runs[i].size()), maxPushing)
				if budget.Acquire(healthy, weight) != nil {
					return context.Cause(healthy)
				}
				err := c.pushRun(ctx, ref, runs[i])
				budget.Release(weight)
				if err != nil {
					return err
				}
			}
			return nil
		})
	}
	return workers.Wait()
}

// pushRun needs no pins: an unpushed record holds its segment.
func (c *Cache) pushRun(ctx context.Context, ref sheep.Ref, r run) error {
	buf := c.buffers.Get(int(r.size()))
	defer c.buffers.Put(buf)
	if err := c.load(r, buf.B, r[0].from); err != nil {
		return err
	}
	ref.ID = r[0].record.object.id
	return c.next.Write(ctx, ref, &sheep.Write{Off: r[0].from, Data: buf.B})
}

// markClean records that the cluster has the writes of v up to last. It outdates the pulls
// in flight: they may have read older bytes, which only these records have hidden. The
// caller holds mu.
func (c *Cache) markClean(v *volume, last uint64) {
	n := last - v.durable
	for _, r := range v.pending[:n] {
		r.object.version++
		r.segment.holds--
		c.backlog -= r.cost()
	}
	v.pending, v.durable = slices.Clone(v.pending[n:]), last
}

// discard drops all bytes of v, dirty or not. The caller is v's job and holds mu.
func (c *Cache) discard(v *volume) {
	if len(v.pending) > 0 {
		v.losses++
	}
	c.markClean(v, v.last)
	v.dropClean()
}
