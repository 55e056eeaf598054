package gateway

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/base/inflight"
	"sheepdog/sheep/cluster"
)

// Every request begins with an admission, which says whether this gateway serves it or
// another one does. The check of the ownership and the count of requests in flight share
// one mutex. So once Ownership has recorded a drain, no client's request can enter under
// the old generation. The drain only has to wait until the count is zero.
//
// A request with a grant skips the check. It is part of an admitted request or of a plan,
// and would otherwise wait for a drain that waits for it.

// A disk is the gateway's state of one VDI.
type disk struct {
	id       sheep.VDIID
	order    order
	reported atomic.Uint64 // WriteLoss.Since of the last loss that a client has received

	mu        sync.Mutex
	own       cluster.Ownership // as the log says; guarded by mu
	changed   chan struct{}     // closed and replaced when own changes
	inflight  int               // requests admitted and not released
	quiet     chan struct{}     // if not nil, closed when inflight drops to 0
	locals    int               // requests in flight from this node's own clients
	lastLocal time.Time         // when the latest local request ended
	leaving   bool              // the end of own.Generation is being proposed
	flushing  bool              // FlushAfterDeparture flushes it
	resuming  bool              // Resume holds all requests
}

// An admission says where a request is served.
type admission struct {
	owned      bool // serve it here under generation, and release the disk
	generation sheep.Generation
	local      bool            // the request comes from a client of this node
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
		d = &disk{id: vdi, changed: make(chan struct{})}
		g.disks[vdi] = d
	}
	return d
}

// Ownership applies a change of a VDI's owner. The calls must come in the order of the
// cluster log. It does not wait.
func (g *Gateway) Ownership(vdi sheep.VDIID, old, now cluster.Ownership) {
	undrained := now.Owner != 0 && now.Generation < old.Generation // the cache may have writes of that generation
	if !now.Draining && !undrained {
		g.releaseCache(vdi) // before the new ownership admits a request
	}
	d := g.disk(vdi)
	d.mu.Lock()
	defer d.mu.Unlock()
	d.own, d.leaving = now, false
	close(d.changed)
	d.changed = make(chan struct{})
	if now.Draining && old.Owner == g.self && !old.Draining {
		g.Go(func(ctx context.Context) { g.drain(ctx, d, old.Generation) })
	}
}

// Go queues a task for Run. It does not wait. Ownership needs it, because its caller
// applies the cluster log, and a drain waits for that log.
func (g *Gateway) Go(task func(context.Context)) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.tasks = append(g.tasks, task)
	select {
	case g.wakeup <- struct{}{}:
	default:
	}
}

// admitWrite admits a request that needs the ownership. A local request takes a free VDI,
// and waits for a drain or a plan. A forwarded request is refused instead, because only
// its own gateway notices when the client goes.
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
		own, changed := d.admitting(), d.changed
		settled := !own.Draining && !own.Plan
		if own.Owner == g.self && settled {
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
		case own.Owner == 0 && !own.Draining:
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

// own takes the ownership of vdi if it is free. The log grants none while all storage
// nodes are away. own then waits for them, and the caller tries again.
func (g *Gateway) own(ctx context.Context, vdi sheep.VDIID) error {
	_, err := g.ownerships.Own(ctx, vdi)
	if errors.Is(err, sheep.ErrWaitForJoin) {
		err = g.cluster.Wait(ctx, func(v *cluster.View) bool { return !errors.Is(v.Serving(), sheep.ErrWaitForJoin) })
	}
	return err
}

// admitRead admits a read or a flush. It takes no ownership, so the target of a migration
// may read while the source writes. During a plan it goes straight down: the former owner
// has drained, and clients cannot write. It names the plan's generation, so a holder that knows
// of the next owner refuses it.
func (d *disk) admitRead(ctx context.Context, g *Gateway, by *sheep.Caller, local bool) (admission, error) {
	if a, ok := d.granted(by); ok {
		return a, nil
	}
	for {
		d.mu.Lock()
		own, changed := d.admitting(), d.changed
		if own.Owner == g.self && !own.Draining && !own.Plan {
			a := d.admitted(own.Generation, local)
			d.mu.Unlock()
			return a, nil
		}
		d.mu.Unlock()
		switch {
		case own.Owner == 0 && !own.Draining:
			return admission{free: true, changed: changed}, nil
		case own.Draining: // the former owner may still have writes in flight
			inflight.Of(ctx).Waits(inflight.HandOver, 0, nil)
			if err := d.waitChange(ctx, g, changed); err != nil {
				return admission{}, err
			}
		case own.Plan:
			return admission{generation: own.Generation, changed: changed}, nil
		default:
			return admission{remote: own.Node, changed: changed}, nil
		}
	}
}

// admitting returns the ownership that decides on admissions. The replay of a cache counts as
// the drain of this node's former life. A drain begins with its proposal, because other nodes may
// apply that first. The caller holds d.mu.
func (d *disk) admitting() cluster.Ownership {
	own := d.own
	own.Draining = own.Draining || d.resuming || d.leaving
	return own
}

// admitted counts a request as in flight. The caller holds d.mu.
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
	select {
	case <-d.whenQuiet():
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// whenQuiet returns a channel that is closed when no request is in flight.
func (d *disk) whenQuiet() <-chan struct{} {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.quiet == nil {
		d.quiet = make(chan struct{})
	}
	quiet := d.quiet
	if d.inflight == 0 {
		close(quiet)
		d.quiet = nil
	}
	return quiet
}

// now returns the ownership, and a channel that is closed when it changes.
func (d *disk) now() (cluster.Ownership, <-chan struct{}) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.own, d.changed
}

// waitChange returns when the ownership has changed, or after retryAfter. A node that has
// left the cluster hears of no change any more, so it gets sheep.ErrKilled at once.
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
