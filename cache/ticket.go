package cache

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"io/fs"
	"math/rand/v2"
	"os"
	"time"

	"sheepdog/sheep"
)

// checkpointCost is the disk space of a checkpoint file.
const checkpointCost = blockSize

// ensureTicket reports whether v has a ticket for the ownership of ref, or has got one. Before
// the first ticket of an ownership, the holders must refuse reads that would miss the cache.
func (c *Cache) ensureTicket(ctx context.Context, v *volume, ref sheep.Ref) bool {
	return nil == c.serially(ctx, v, func(ctx context.Context, v *volume) error {
		if err := c.closeIfDue(ctx, v); err != nil || v.ticket != 0 {
			return err
		}
		if v.ref.Generation != ref.Generation {
			if err := c.next.Announce(ctx, v.id, ref.Generation); err != nil {
				return err
			}
		}
		return c.openTicket(ctx, v, ref)
	})
}

// openTicket enters a new ticket into the cluster log. After an error the log may have the
// ticket all the same, so it is left closing.
func (c *Cache) openTicket(ctx context.Context, v *volume, ref sheep.Ref) error {
	if !c.reserve(checkpointCost) {
		return sheep.ErrNoSpace
	}
	c.mu.Lock()
	v.ticket, v.opened = sheep.Ticket(rand.Uint64()|1), time.Now()
	v.ref = sheep.Ref{Policy: ref.Policy, Size: ref.Size, Generation: ref.Generation}
	last := v.last
	c.mu.Unlock()
	c.saveCheckpoint(v, last, last, false) // without a checkpoint nothing is replayed
	err := c.cluster.OpenTicket(ctx, v.id, v.ticket, ref.Generation)
	c.mu.Lock()
	defer c.mu.Unlock()
	v.accepting, v.written = err == nil && c.failure == nil && !c.retired && !v.released, time.Now()
	return err
}

// expireTicket lets an old ticket close. Writes wait for its last push, so that push must be short.
func (c *Cache) expireTicket(v *volume) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Since(v.opened) >= maxTicketAge && len(v.pending) <= pushWorkers {
		v.accepting = false
	}
}

// closeIfDue pushes the last writes of a closing ticket and takes it out of the cluster
// log. No replay is possible afterwards, whatever the cache's disk holds.
func (c *Cache) closeIfDue(ctx context.Context, v *volume) error {
	c.writes.mu.Lock() // a write may have passed its check before the ticket began to close
	c.mu.Lock()
	due, dirty := v.closing(), len(v.pending) > 0
	c.mu.Unlock()
	c.writes.mu.Unlock()
	if !due {
		return nil
	}
	if dirty {
		if err := c.push(ctx, v); err != nil {
			return err
		}
	}
	if err := c.cluster.CloseTicket(ctx, v.id, v.ticket, v.recovered); err != nil {
		return err
	}
	c.dropTicket(v)
	return nil
}

// dropTicket forgets the ticket of v and removes its checkpoint.
func (c *Cache) dropTicket(v *volume) {
	if v.ticket == 0 {
		return
	}
	c.remove(checkpointName(v.ticket))
	c.mu.Lock()
	defer c.mu.Unlock()
	v.ticket, v.synced = 0, v.durable
	c.space.used -= checkpointCost
}

// abandon drops a volume whose ownership has ended. Its ticket stays in the cluster log,
// which therefore reports the write loss.
func (c *Cache) abandon(v *volume) {
	c.mu.Lock()
	c.discard(v)
	c.mu.Unlock()
	c.dropTicket(v)
}

func checkpointName(t sheep.Ticket) string {
	return fmt.Sprintf("%016x%s", uint64(t), checkpointSuffix)
}

// syncCheckpoint keeps a replay away from the writes that the cluster has durably.
func (c *Cache) syncCheckpoint(v *volume) {
	c.mu.Lock()
	synced, durable, last := v.synced, v.durable, v.last
	c.mu.Unlock()
	if synced < durable {
		c.saveCheckpoint(v, durable, last, true)
	}
}

// saveCheckpoint overwrites the checkpoint of v. A torn one fails its checksum and rules a
// replay out. An error leaves the ticket closing, so the job must end with closeIfDue.
func (c *Cache) saveCheckpoint(v *volume, durable, pushing uint64, sync bool) {
	cp := checkpoint{vdi: v.id, ticket: v.ticket, durable: durable, pushing: pushing, boot: c.bootHash()}
	f, err := c.fs.Open(checkpointName(v.ticket), os.O_CREATE)
	if err == nil {
		if _, err = f.WriteAt(cp.append(nil), 0); err == nil && sync {
			err = f.DataSync()
		}
		err = errors.Join(err, f.Close())
	}
	if err != nil {
		c.fail(fmt.Errorf("save the checkpoint of VDI %v: %w", v.id, err))
	} else if sync {
		c.mu.Lock()
		defer c.mu.Unlock()
		v.synced = durable
	}
}

// bootHash returns Config.Boot as a checkpoint holds it.
func (c *Cache) bootHash() uint64 {
	h := fnv.New64a()
	h.Write([]byte(c.cfg.Boot))
	return h.Sum64()
}

// remove deletes a file without a sync. If a crash brings the file back, its ticket is
// closed or its records lie before the checkpoint.
func (c *Cache) remove(name string) {
	if err := c.fs.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		c.fail(err)
	}
}
