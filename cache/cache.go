package cache

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"sync"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/wire"
	"sheepdog/sheep/store/vfs"
)

// MinSize is the size of the smallest cache, in bytes.
const MinSize = 1 << 20

const (
	// The background looks at the VDIs once per tick. It pushes data that has been dirty
	// for maxAge, so a push begins after 5 s at the latest, as a store's sync does.
	tick   = time.Second
	maxAge = 4 * time.Second

	// idleAfter is how long a VDI keeps its ticket after its last write. Each ticket costs
	// two entries of the cluster log.
	idleAfter = 10 * time.Second

	// maxTicketAge is the age from which a ticket ends at the next lull. A copy of the cache's
	// directory that is older than the ticket cannot be replayed over newer data.
	maxTicketAge = 30 * time.Second

	// maxBacklog bounds the bytes of unpushed records, and so the time of a flush.
	maxBacklog = 1 << 30
)

// Next is the link below the cache.
type Next interface {
	sheep.Objects
	sheep.Flusher

	// Announce returns when no gateway can read the VDI past its owner of generation g.
	Announce(ctx context.Context, vdi sheep.VDIID, g sheep.Generation) error
}

// Cluster is the part of the cluster log that knows of cached writes. The methods of
// *cluster.Losses describe the contract.
type Cluster interface {
	OpenTicket(ctx context.Context, vdi sheep.VDIID, t sheep.Ticket, g sheep.Generation) error
	CloseTicket(ctx context.Context, vdi sheep.VDIID, t sheep.Ticket, recovered bool) error
	ResumeTicket(ctx context.Context, vdi sheep.VDIID, t sheep.Ticket) (sheep.Generation, error)
	ReportLoss(ctx context.Context, vdi sheep.VDIID) error
}

// A Config describes a cache. Size is required.
type Config struct {
	Size     int64 // bytes of all files together; at least MinSize
	DirectIO bool  // the segments bypass the kernel's page cache

	// Boot identifies this start of the machine. Under the same Boot a restarted cache
	// finds all that it wrote, synced or not. If Boot is empty, each restart counts as a
	// loss of power.
	Boot string

	Log *slog.Logger // nil discards
}

var (
	_ sheep.Objects = (*Cache)(nil)
	_ sheep.Flusher = (*Cache)(nil)
)

// A Cache answers from a local disk, and asks the next link for what it lacks.
type Cache struct {
	next    Next
	cluster Cluster
	fs      vfs.FS
	lock    io.Closer
	cfg     Config

	buffers wire.Buffers
	jobs    chan func(context.Context) // Run starts them
	wakeup  chan struct{}              // has room for one: the background has work before its tick
	stopped chan struct{}              // closed when Run has ended

	// The mutex of an appender comes before mu.
	writes  appender // records of writes
	pulls   appender // ranges that were read once
	repeats appender // ranges that were missed twice

	mu           sync.Mutex // guards what follows, and all volumes, objects and segments
	volumes      map[sheep.VDIID]*volume
	found        map[sheep.VDIID][]*volume // left by a crash; they wait for Resume
	released     []*volume                 // the background has yet to abandon them
	space        space
	backlog      int64 // cost of all unpushed records
	failure      error // why the cache is off; nil while it works
	retired      bool  // it opens no more tickets
	hits, misses uint64
}

// Open returns a cache in the directory fs. It deletes the clean data of an earlier run,
// and keeps the dirty data for Resume. The error is vfs.ErrLocked if another cache uses the
// directory. The caller must call Run, and Close after all requests have ended.
func Open(next Next, cluster Cluster, fs vfs.FS, cfg Config) (*Cache, error) {
	if cfg.Size < MinSize {
		return nil, fmt.Errorf("%w: a cache of %d bytes", sheep.ErrInvalid, cfg.Size)
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	lock, err := fs.Lock("cache.lock")
	if err != nil {
		return nil, fmt.Errorf("lock the cache: %w", err)
	}
	c := &Cache{
		next: next, cluster: cluster, fs: fs, lock: lock, cfg: cfg,
		jobs:    make(chan func(context.Context)),
		wakeup:  make(chan struct{}, 1),
		stopped: make(chan struct{}),
		writes:  appender{suffix: writesSuffix},
		pulls:   appender{suffix: pullsSuffix},
		repeats: appender{suffix: pullsSuffix, frequent: true},
		volumes: make(map[sheep.VDIID]*volume),
		found:   make(map[sheep.VDIID][]*volume),
		space:   newSpace(cfg.Size),
	}
	if err := c.recover(); err != nil {
		c.fail(err)
	}
	return c, nil
}

// Run pushes and reclaims until ctx ends. All pushes run in ctx, not in the context of the
// request that needs them: a cancelled push could land after a newer one.
func (c *Cache) Run(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	defer close(c.stopped)
	wg.Go(func() {
		ticker := time.NewTicker(tick)
		defer ticker.Stop()
		for {
			select {
			case <-ticker.C:
			case <-c.wakeup:
			case <-ctx.Done():
				return
			}
			for _, v := range c.due() {
				wg.Go(func() { c.tend(ctx, v) })
			}
			c.reclaim(c.space.segmentSize) // ahead of need, so that no request waits for a deletion
		}
	})
	for {
		select {
		case job := <-c.jobs:
			wg.Go(func() { job(ctx) })
		case <-ctx.Done():
			return
		}
	}
}

// wake has the background run before its next tick. It never waits, so the caller may hold
// mu.
func (c *Cache) wake() {
	select {
	case c.wakeup <- struct{}{}:
	default:
	}
}

// serially has Run call job while no other job works on v. If ctx ends, a job that has
// begun goes on.
func (c *Cache) serially(ctx context.Context, v *volume, job func(context.Context, *volume) error) error {
	if err := v.job.Acquire(ctx, 1); err != nil {
		return context.Cause(ctx)
	}
	done := make(chan error, 1)
	run := func(ctx context.Context) {
		defer v.job.Release(1)
		done <- job(ctx, v)
	}
	select {
	case c.jobs <- run:
	case <-c.stopped:
		v.job.Release(1)
		return sheep.ErrShutdown
	}
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// fail turns the cache off after an error of its disk. The background pushes the dirty
// data, and all requests pass through from then on.
func (c *Cache) fail(err error) {
	c.mu.Lock()
	first := c.failure == nil
	if first {
		c.failure = err
	}
	for _, v := range c.volumes {
		v.accepting = false
	}
	c.mu.Unlock()
	if first {
		c.cfg.Log.Error("the object cache is off; repair its drive, then run dog vdi cache purge", "err", err)
	}
	c.wake()
}

// Release forgets a VDI, because another gateway may write it from now on. It does not
// wait. Data that Drain has not pushed is lost, and the cluster log reports that.
func (c *Cache) Release(vdi sheep.VDIID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if v := c.volumes[vdi]; v != nil {
		delete(c.volumes, vdi)
		v.released, v.accepting = true, false
		c.released = append(c.released, v)
		c.wake()
	}
}

// Invalidate drops the clean data of a VDI.
func (c *Cache) Invalidate(vdi sheep.VDIID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if v := c.volumes[vdi]; v != nil {
		v.dropClean()
	}
}

// Purge drops all clean data and frees its space. A cache that has turned itself off
// tries its disk again.
func (c *Cache) Purge() {
	c.mu.Lock()
	for _, v := range c.volumes {
		v.dropClean()
	}
	c.failure = nil
	c.mu.Unlock()
	c.reclaim(c.cfg.Size)
}

// Close closes the files and the directory. It pushes nothing: dirty data stays for the next run.
func (c *Cache) Close() error {
	c.Purge()
	var errs []error
	for _, s := range slices.Concat(c.space.recent, c.space.frequent) {
		errs = append(errs, s.file.Close())
	}
	return errors.Join(append(errs, c.lock.Close(), c.fs.Close())...)
}
