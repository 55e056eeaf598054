package gateway

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"sheepdog/gateway/inflight"
	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
)

// A disk is what the gateway knows of one VDI with requests or an owner.
type disk struct {
	id    sheep.VDIID
	order order

	mu        sync.Mutex
	own       cluster.Ownership // as the log says; guarded by mu
	changed   chan struct{}     // closed and replaced when own changes
	inflight  int               // requests admitted and not released
	quiet     chan struct{}     // if not nil, closed when inflight drops to 0
	locals    int               // of the requests in flight, those of this node's own clients
	lastLocal time.Time         // when one of them ended last
	leaving   bool              // a hand-over of own.Generation has been proposed
	flushing  bool              // FlushAfterDeparture flushes it
	sent      *wave             // changes that are being forwarded
	settling  []*wave           // of them, those that Settle waits for
	heir      heir
}

// An admission says what is to be done with a request.
type admission struct {
	owned      bool // serve it here under generation, and release the disk
	generation sheep.Generation
	local      bool            // it is of this node's own clients
	remote     sheep.Node      // else, if valid, the owner
	free       bool            // nobody owns the disk, as far as this gateway knows
	changed    <-chan struct{} // closed when the ownership changes
}

// disk returns the state of vdi.
func (g *Gateway) disk(vdi sheep.VDIID) *disk {
	g.mu.Lock()
	defer g.mu.Unlock()
	d := g.disks[vdi]
	if d == nil {
		d = &disk{id: vdi, changed: make(chan struct{}), sent: new(wave)}
		g.disks[vdi] = d
	}
	return d
}

// Ownership takes note of a change in the cluster log. It does not wait.
func (g *Gateway) Ownership(vdi sheep.VDIID, old, now cluster.Ownership) {
	d := g.disk(vdi)
	d.mu.Lock()
	defer d.mu.Unlock()
	d.own, d.leaving = now, false
	d.heir.reign(now, g.self)
	close(d.changed)
	d.changed = make(chan struct{})
	if now.Draining && old.Owner == g.self && !old.Draining {
		g.later(func(ctx context.Context) { g.drain(ctx, d, old.Generation) })
	}
}

// requeueLossReport stores a write-loss error in the cluster log when no client waited for
// the flush that found it. The next client flush, through any gateway, returns it. Until
// the log has the record, every flush here fails.
func (g *Gateway) requeueLossReport(ctx context.Context, d *disk, lost error) {
	if !errors.Is(lost, sheep.ErrLostWrites) {
		return
	}
	if err := g.cluster.ReportLoss(ctx, d.id); err == nil {
		sheep.Acked(lost)
	} else if ctx.Err() == nil {
		g.log.Error("cannot tell the cluster that writes were lost", "vdi", d.id, "err", err)
	}
}

// FlushOwned flushes every VDI that this gateway owns, and gives it up: it is
// about to leave.
func (g *Gateway) FlushOwned(ctx context.Context) error {
	g.mu.Lock()
	disks := slices.Collect(maps.Values(g.disks))
	g.mu.Unlock()
	var errs []error
	for _, d := range disks {
		if own, _ := d.now(); own.Owner == g.self {
			errs = append(errs, g.disown(ctx, d, own))
		}
	}
	return errors.Join(errs...)
}

// FlushAfterDeparture starts a flush of every VDI that this gateway owns, and does not
// wait for it. A member has left, so a second failure could destroy deferred writes. If
// writes are lost already, the next client flush reports that.
func (g *Gateway) FlushAfterDeparture() {
	g.mu.Lock()
	disks := slices.Collect(maps.Values(g.disks))
	g.mu.Unlock()
	for _, d := range disks {
		d.mu.Lock()
		flush := d.own.Owner == g.self && !d.flushing
		d.flushing = d.flushing || flush
		d.mu.Unlock()
		if flush {
			g.later(func(ctx context.Context) { g.secure(ctx, d) })
		}
	}
}

func (g *Gateway) secure(ctx context.Context, d *disk) {
	err := g.below.Flush(ctx, d.id)
	d.mu.Lock()
	d.flushing = false
	d.mu.Unlock()
	switch {
	case errors.Is(err, sheep.ErrLostWrites):
		g.log.Error("writes were lost with nodes that have left", "vdi", d.id, "err", err)
		g.requeueLossReport(ctx, d, err)
	case err != nil && ctx.Err() == nil:
		g.log.Warn("cannot flush a VDI after a node has left", "vdi", d.id, "err", err)
	}
}

// disown flushes a VDI and gives it up, if it is not wanted for something else.
func (g *Gateway) disown(ctx context.Context, d *disk, own cluster.Ownership) error {
	free := !own.Plan && !own.Draining
	if free {
		d.mu.Lock()
		d.leaving = true
		d.mu.Unlock()
		if err := d.waitQuiet(ctx); err != nil {
			return fmt.Errorf("give VDI %v up: %w", d.id, err)
		}
	}
	err := g.below.Flush(ctx, d.id)
	g.requeueLossReport(ctx, d, err)
	if err == nil && free {
		err = g.cluster.Disown(ctx, d.id, own.Generation)
	}
	return err
}

// later has Run run task.
func (g *Gateway) later(task func(context.Context)) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.tasks = append(g.tasks, task)
	select {
	case g.wakeup <- struct{}{}:
	default:
	}
}

// drain waits for the requests in flight under the generation mine, flushes,
// and lets the next owner in.
func (g *Gateway) drain(ctx context.Context, d *disk, mine sheep.Generation) {
	if err := d.waitQuiet(ctx); err != nil {
		return
	}
	if err := g.below.Flush(ctx, d.id); err != nil {
		g.log.Error("cannot flush a VDI that is handed over", "vdi", d.id, "err", err)
		g.requeueLossReport(ctx, d, err)
	}
	if err := g.cluster.Drained(ctx, d.id, mine); err != nil && ctx.Err() == nil {
		g.log.Error("cannot tell the cluster that a VDI is drained", "vdi", d.id, "err", err)
	}
}

// admitWrite admits a request that needs the ownership while its caller is there.
// One of this node's own clients takes it if it is free. One that another gateway
// forwards, unless it is for Exclusive, does not wait here, because only that one
// learns when its client goes.
func (d *disk) admitWrite(ctx context.Context, g *Gateway, by *sheep.Caller, local bool) (admission, error) {
	if a, ok := d.granted(by); ok {
		return a, nil
	}
	caller := by.Waiting(ctx)
	for {
		if caller.Err() != nil {
			return admission{}, fmt.Errorf("write to VDI %v: %w", d.id, context.Cause(caller))
		}
		d.mu.Lock()
		own, changed := d.own, d.changed
		settled := !own.Draining && !own.Plan
		if own.Owner == g.self && settled && !d.leaving {
			a := d.admitted(own.Generation, local)
			d.mu.Unlock()
			return a, nil
		}
		d.mu.Unlock()
		switch {
		case own.Owner != 0 && own.Owner != g.self && settled:
			return admission{remote: own.Node, changed: changed}, nil
		case !local:
			return admission{}, &sheep.NotOwnerError{VDI: d.id}
		case own.Owner == 0:
			inflight.Of(ctx).Waits(inflight.Log, 0, nil)
			if err := g.own(caller, d.id); err != nil {
				return admission{}, fmt.Errorf("take the ownership of VDI %v: %w", d.id, err)
			}
		default:
			if err := d.waitChange(caller, g, changed); err != nil {
				return admission{}, err
			}
		}
	}
}

// own takes the ownership of vdi if it is free. If the nodes that store data have all gone,
// nobody is given any before the cluster serves again, and own returns then.
func (g *Gateway) own(ctx context.Context, vdi sheep.VDIID) error {
	_, err := g.cluster.Own(ctx, vdi)
	if errors.Is(err, sheep.ErrWaitForJoin) {
		err = g.cluster.Wait(ctx, func(v *cluster.View) bool { return !errors.Is(v.Serving(), sheep.ErrWaitForJoin) })
	}
	return err
}

// admitRead admits a request that goes to the owner if there is one and
// straight down otherwise.
func (d *disk) admitRead(ctx context.Context, g *Gateway, by *sheep.Caller, local bool) (admission, error) {
	if a, ok := d.granted(by); ok {
		return a, nil
	}
	for {
		d.mu.Lock()
		own, changed := d.own, d.changed
		if own.Owner == g.self && !own.Draining && !own.Plan {
			a := d.admitted(own.Generation, local)
			d.mu.Unlock()
			return a, nil
		}
		d.mu.Unlock()
		switch {
		case own.Owner == 0:
			return admission{free: true, changed: changed}, nil
		case own.Draining: // the gateway before may still have writes in flight
			inflight.Of(ctx).Waits(inflight.HandOver, 0, nil)
			if err := d.waitChange(ctx, g, changed); err != nil {
				return admission{}, err
			}
		case own.Plan:
			return admission{}, nil
		default:
			return admission{remote: own.Node, changed: changed}, nil
		}
	}
}

// admitted takes note of a request that is admitted. The caller holds d.mu.
func (d *disk) admitted(gen sheep.Generation, local bool) admission {
	d.inflight++
	if local {
		d.locals++
	}
	return admission{owned: true, generation: gen, local: local}
}

// granted admits a request that is part of another, or of a plan.
func (d *disk) granted(by *sheep.Caller) (admission, bool) {
	if !by.Granted() {
		return admission{}, false
	}
	gen := by.Grant.Generation(d.id)
	if gen == 0 {
		return admission{}, false
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.admitted(gen, false), true
}

// release ends a request that was admitted as owned.
func (d *disk) release(a admission) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if a.local {
		d.locals--
		d.lastLocal = time.Now()
	}
	if d.inflight--; d.inflight == 0 && d.quiet != nil {
		close(d.quiet)
		d.quiet = nil
	}
}

// waitQuiet returns when no request is in flight.
func (d *disk) waitQuiet(ctx context.Context) error {
	d.mu.Lock()
	if d.inflight == 0 {
		d.mu.Unlock()
		return nil
	}
	if d.quiet == nil {
		d.quiet = make(chan struct{})
	}
	quiet := d.quiet
	d.mu.Unlock()
	select {
	case <-quiet:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// now returns the ownership and what is closed when it changes.
func (d *disk) now() (cluster.Ownership, <-chan struct{}) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.own, d.changed
}

// waitChange returns when the ownership has changed, or after a moment: the
// owner may only not have answered. A node that has left the cluster hears of no change any
// more, so it gets sheep.ErrKilled at once.
func (d *disk) waitChange(ctx context.Context, g *Gateway, changed <-chan struct{}) error {
	if g.cluster.View().Status == cluster.Killed {
		return fmt.Errorf("wait for the owner of VDI %v: %w", d.id, sheep.ErrKilled)
	}
	timer := time.NewTimer(retryAfter)
	defer timer.Stop()
	select {
	case <-changed:
	case <-timer.C:
	case <-ctx.Done():
		return fmt.Errorf("wait for the owner of VDI %v: %w", d.id, context.Cause(ctx))
	}
	return nil
}
