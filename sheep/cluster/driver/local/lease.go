package local

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster/internal/boottime"
)

// keepBeating renews the lease until ctx is done.
func (d *Driver) keepBeating(ctx context.Context) {
	tick := time.NewTicker(d.cfg.Beat)
	defer tick.Stop()
	var ahead goal
	for {
		if err := d.renew(ctx, &ahead); err != nil && ctx.Err() == nil {
			d.cfg.Log.Error("the lease of this node is not renewed", "err", err)
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// renew writes a heartbeat. If the lease has run out, another process may be about to
// expel this one. So renew first logs a recordWake, and the order of the log decides.
func (d *Driver) renew(ctx context.Context, ahead *goal) error {
	last := d.lease.beat.Load()
	if last == 0 {
		return nil // expelled
	}
	if err := d.healthy(ahead); err != nil {
		return err
	}
	now := boottime.Now()
	if now-last >= int64(d.cfg.Lease) {
		if err := d.wake(ctx, now); err != nil {
			return err
		}
	}
	if err := d.present(); err != nil {
		select {
		case d.lost <- err:
		default:
		}
		return err
	}
	if err := d.member.beat(now); err != nil {
		return err
	}
	d.lease.beat.CompareAndSwap(last, now) // unless this process was expelled
	return nil
}

// present returns an error if this process's member file or the log has been removed.
// Without the member file, the others take the process for dead.
func (d *Driver) present() error {
	d.mu.Lock()
	generation := d.progress.turned
	d.mu.Unlock()
	if _, err := d.dir.Stat(memberName(d.self)); errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("local cluster: %w: somebody removed %s from %s", sheep.ErrCluster, memberName(d.self), d.path)
	}
	if _, err := d.dir.Stat(logName(generation)); !errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if gens, err := generations(d.dir); err != nil || len(gens) > 0 {
		return nil // tidied up after this process looked
	}
	return fmt.Errorf("local cluster: %w: somebody removed %s from %s", sheep.ErrCluster, logName(generation), d.path)
}

// wake logs a recordWake and waits until this process has read it back.
func (d *Driver) wake(ctx context.Context, now int64) error {
	done := make(chan struct{})
	if err := d.append(recordWake, le.AppendUint64(nil, uint64(now)), done); err != nil {
		return err
	}
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// healthy returns an error if this process must not renew its lease: it lags behind the
// log, or its store does not answer.
func (d *Driver) healthy(g *goal) error {
	now := boottime.Now()
	d.mu.Lock()
	if d.cur == nil {
		d.mu.Unlock()
		return errNotMember
	}
	reached := d.progress.turned != g.generation || max(d.progress.scanned, d.done.Load()) >= g.size
	if reached {
		fi, err := d.cur.file.Stat()
		if err != nil {
			d.mu.Unlock()
			return err
		}
		*g = goal{d.progress.turned, fi.Size(), now}
	}
	d.mu.Unlock()
	if late := time.Duration(now - g.since); late > d.cfg.Lease/2 {
		return fmt.Errorf("%w: behind the log for %v", sheep.ErrCluster, late.Round(time.Millisecond))
	}
	if d.health != nil {
		return d.health()
	}
	return nil
}

// A goal is a log size that this process must reach within half a lease.
type goal struct {
	generation uint64
	size       int64
	since      int64 // when the log had the length
}

// leaseCheck is how long Lease caches its answer. CLOCK_BOOTTIME costs a system call; the
// runtime's clock does not. The runtime's clock stops while the machine sleeps, but so do
// all processes that could expel this one.
const leaseCheck = time.Millisecond

// Lease implements cluster.Driver.
func (d *Driver) Lease() error {
	last := d.lease.beat.Load()
	if last == 0 {
		return errNotMember
	}
	now := time.Since(d.created)
	if at := d.lease.checked.Load(); at != 0 && now-time.Duration(at) < leaseCheck {
		return nil
	}
	if boottime.Now()-last >= int64(d.cfg.Lease) {
		return errLapsed
	}
	d.lease.checked.Store(int64(now))
	return nil
}
