package store

import (
	"context"

	"sheepdog/sheep"
)

// A Commit lets the caller wait until one change is durable. The caller calls Wait or
// Notify once. The zero Commit needs no wait: the change is durable or deferred.
type Commit struct {
	disk   *Disks
	id     sheep.ObjectID
	seq    uint64 // the record that must be durable
	direct bool   // the object's file needs a sync too
}

// Pending reports whether there is anything to wait for.
func (c Commit) Pending() bool { return c.disk != nil }

// Wait returns nil when the change may be answered. If ctx ends before, the
// change may still become durable.
func (c Commit) Wait(ctx context.Context) error {
	if c.disk == nil {
		return nil
	}
	if c.direct {
		seq, err := c.disk.syncID(c.id)
		if err != nil {
			return err
		}
		c.seq = max(c.seq, seq)
	}
	return c.disk.journal.Wait(ctx, c.seq)
}

// Notify is Wait with a callback. done runs before Notify returns or on another goroutine,
// and must not block.
func (c Commit) Notify(done func(error)) {
	switch {
	case c.disk == nil:
		done(nil)
	case !c.direct:
		c.disk.journal.Notify(c.seq, done)
	default:
		// A sync of a file takes milliseconds; a goroutine costs nothing
		// beside it.
		c.disk.jobs.Go(func() {
			seq, err := c.disk.syncID(c.id)
			if err != nil {
				done(err)
				return
			}
			c.disk.journal.Notify(max(c.seq, seq), done)
		})
	}
}
