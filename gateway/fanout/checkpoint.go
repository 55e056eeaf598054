package fanout

import (
	"context"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"sheepdog/sheep"
	"sheepdog/sheep/base/wait"
	"sheepdog/sheep/replica/strips"
)

// A holder may apply a staged write only when all holders have it durably. Otherwise a
// crash could leave too few strips of both the old and the new stripe. Only the gateway
// sees all answers, so it starts the checkpoints. One checkpoint covers all open objects,
// which then share the syncs of each holder.

// Holders keep a staged write in memory until this gateway's next checkpoint. These
// limits bound that memory, in bytes at one holder.
const (
	maxStagedBytes  = 24 << 20 // writes wait for a checkpoint
	checkpointBytes = 8 << 20  // a checkpoint begins
	minWriteCost    = 8 << 10  // counted for a smaller write, which bounds their number

	checkpointAge = time.Second
)

// checkpoints numbers the staged writes, and tracks those that wait for a checkpoint.
type checkpoints struct {
	room  *semaphore.Weighted // what is left of maxStagedBytes
	first chan struct{}       // a write has ended since the last checkpoint
	full  chan struct{}       // checkpointBytes have

	mu    sync.Mutex
	dirty map[*session]bool // guarded by mu
	cost  int64             // guarded by mu; of the writes that have ended
}

func newCheckpoints() *checkpoints {
	return &checkpoints{
		room: semaphore.NewWeighted(maxStagedBytes), dirty: make(map[*session]bool),
		first: make(chan struct{}, 1), full: make(chan struct{}, 1),
	}
}

// stage sends a write of whole stripes as the next one of the session. It waits while
// maxStagedBytes are staged. A failed write stays unfinished, so no checkpoint of the
// session passes it. The next peering decides whether it counts.
func (c *checkpoints) stage(ctx context.Context, s *session, ref sheep.Ref, w *sheep.Write) error {
	cost := int64(max(len(w.Data)/int(ref.Policy.Data), minWriteCost))
	if c.room.Acquire(ctx, cost) != nil {
		return context.Cause(ctx)
	}
	c.mu.Lock()
	seq := s.last.Add(1)
	s.unfinished = append(s.unfinished, seq)
	c.mu.Unlock()

	err := s.Stage(ctx, ref, seq, w)

	c.mu.Lock()
	defer c.mu.Unlock()
	if err == nil {
		s.unfinished = slices.DeleteFunc(s.unfinished, func(n uint32) bool { return n == seq })
		c.dirty[s] = true
	}
	if c.cost == 0 {
		wait.Signal(c.first)
	}
	if c.cost += cost; c.cost >= checkpointBytes {
		wait.Signal(c.full)
	}
	return err
}

// take returns how far the sessions of epoch e have come without a gap, and the room
// that the caller gives back. The primaries settle the sessions of older epochs.
func (c *checkpoints) take(e sheep.Epoch) (all []strips.Progress, cost int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for s := range c.dirty {
		seq := s.last.Load()
		if len(s.unfinished) > 0 {
			seq = s.unfinished[0] - 1
		}
		if s.ref.Epoch == e {
			all = append(all, strips.Progress{Object: s.Object, Ref: s.ref, Seq: seq})
		}
	}
	clear(c.dirty)
	cost, c.cost = c.cost, 0
	return all, cost
}

// Run makes the checkpoints of erasure-coded writes until ctx ends.
func (f *Fanout) Run(ctx context.Context) {
	var due <-chan time.Time
	for c := f.coded.checkpoints; ; {
		select {
		case <-c.first:
			due = time.After(checkpointAge)
		case <-due:
			f.coded.checkpoint(ctx)
		case <-c.full:
			f.coded.checkpoint(ctx)
		case <-ctx.Done():
			return
		}
	}
}

// Checkpoint returns when the holders have moved the answered writes to erasure-coded
// objects from their journals into their files, or when ctx ends. Run must be running.
func (f *Fanout) Checkpoint(ctx context.Context) {
	c := f.coded.checkpoints
	wait.Signal(c.full)
	if c.room.Acquire(ctx, maxStagedBytes) == nil {
		c.room.Release(maxStagedBytes)
	}
}

// checkpoint only logs a failure, because no data depends on its success.
func (c *coded) checkpoint(ctx context.Context) {
	view := c.cluster.View()
	all, cost := c.checkpoints.take(view.Epoch)
	defer c.checkpoints.room.Release(cost)
	if err := c.service.Group(view).Checkpoint(ctx, all); err != nil {
		c.log.Debug("a checkpoint has failed, and the primaries settle its writes", "epoch", view.Epoch, "err", err)
	}
}
