package store

import (
	"context"

	"sheepdog/sheep"
)

// A Commit is the durability of one change. Wait or Notify is called once.
// The zero Commit is for a change of which nothing must be awaited: it is
// durable, or its caller did not ask for that.
type Commit struct {
	disk   *Disk
	id     sheep.ObjectID
	seq    uint64 // the record that must be durable
	direct bool   // so must the object's file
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

// Notify is Wait that calls done instead of returning: on another goroutine,
// which done must not block, or before Notify returns.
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
