package gateway

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/base/inflight"
	"sheepdog/sheep/cluster"
)

// A flush learns of lost writes from two sources. The links below know which nodes have
// answered this gateway's deferred writes. The cluster log knows of owners that have died
// with that knowledge.
//
// Both keep reporting a loss until it is acknowledged, which happens only after a client
// has the error. A crash in between makes a second flush fail. The opposite order could
// let a flush succeed over lost data.

// Flush makes all answered writes to a VDI durable, at the owner if there is one. It
// reports a write loss until the caller passes that error to sheep.Acked.
func (g *Gateway) Flush(ctx context.Context, vdi sheep.VDIID) error {
	d := g.disk(vdi)
	for {
		a, err := d.admitRead(ctx, g, nil, true)
		if err != nil {
			return err
		}
		switch {
		case a.owned:
			err = g.flush(ctx, d)
			d.release(a)
		case a.remote.Addr.IsValid():
			inflight.Of(ctx).AsksOwner(a.remote)
			if err = g.forwardFlush(ctx, d, a.remote); sheep.NextOwner.MayCure(err) {
				if err = d.waitChange(ctx, g, a.changed); err == nil {
					continue
				}
			}
		default:
			err = g.flush(ctx, d)
		}
		return err
	}
}

// flush flushes a VDI that no other gateway owns. A loss that the next link finds goes into the
// log first, so that every client of the VDI can hear of it.
func (g *Gateway) flush(ctx context.Context, d *disk) error {
	loss := g.unreportedLoss(d)
	err := g.below.Flush(ctx, d.id)
	lost, ok := errors.AsType[*sheep.LostWritesError](err)
	switch {
	case err == nil:
		return g.checkLog(d, loss)
	case !ok:
		return err
	}
	if err := g.losses.ReportLoss(ctx, d.id); err != nil {
		return err
	}
	sheep.Acked(lost)
	loss = g.losses.PossibleLoss(d.id)
	return &sheep.LostWritesError{VDI: d.id, Why: lost.Why, Forget: func() { g.lossDelivered(d, loss) }}
}

// checkLog ends a flush that has succeeded below. loss is what the log said before that flush.
func (g *Gateway) checkLog(d *disk, loss cluster.WriteLoss) error {
	switch now := g.unreportedLoss(d); {
	case now.Unverifiable && (now.Since != loss.Since || !loss.Unverifiable):
		return unverifiable(d, func() {}) // found meanwhile; it may concern later writes, so the next flush reports it too
	case loss.Unverifiable:
		return unverifiable(d, func() { g.lossDelivered(d, loss) })
	case loss.Since != 0:
		g.ackLoss(d, loss) // the owner knows that nothing was lost
	}
	return nil
}

// forwardFlush has the owner flush. Only this gateway learns whether the client receives the
// error, so it acknowledges the loss. The wire carries a write loss as sheep.ErrIO.
func (g *Gateway) forwardFlush(ctx context.Context, d *disk, owner sheep.Node) error {
	loss := g.losses.PossibleLoss(d.id)
	if loss.Since != 0 && loss.Since == d.reported.Load() {
		_ = g.losses.AckLoss(ctx, d.id, loss) // after a failure the owner reports the loss again
	}
	err := g.owners.Flush(ctx, owner, d.id)
	if !errors.Is(err, sheep.ErrIO) || g.cluster.Sync(ctx) != nil {
		return err
	}
	if loss := g.unreportedLoss(d); loss.Unverifiable {
		return unverifiable(d, func() { g.lossDelivered(d, loss) })
	}
	return err
}

// unverifiable returns the error for a write loss that only the log knows of.
func unverifiable(d *disk, forget func()) error {
	return &sheep.LostWritesError{VDI: d.id, Why: "all nodes that held some deferred writes may be gone", Forget: forget}
}

// lossDelivered records that a client has received loss.
func (g *Gateway) lossDelivered(d *disk, loss cluster.WriteLoss) {
	if loss.Since == 0 {
		return // another client was faster
	}
	d.reported.Store(loss.Since)
	g.ackLoss(d, loss)
}

// ackLoss takes loss out of the log, and does not wait for that.
func (g *Gateway) ackLoss(d *disk, loss cluster.WriteLoss) {
	g.Go(func(ctx context.Context) {
		if err := g.losses.AckLoss(ctx, d.id, loss); err != nil && ctx.Err() == nil {
			d.reported.CompareAndSwap(loss.Since, 0) // the next flush reports it, and tries again
			g.log.Error("cannot tell the cluster that a client knows of lost writes", "vdi", d.id, "err", err)
		}
	})
}

// unreportedLoss returns the possible write loss of d, unless a client has received it. The
// request that proves the receipt may be the next flush, and the log has yet to hear of it then.
func (g *Gateway) unreportedLoss(d *disk) cluster.WriteLoss {
	if loss := g.losses.PossibleLoss(d.id); loss.Since != d.reported.Load() {
		return loss
	}
	return cluster.WriteLoss{}
}

// requeueLossReport stores a write-loss error in the cluster log when no client waited for
// the flush that found it. The next client flush, through any gateway, returns it. Until
// the log has the record, every flush here fails.
func (g *Gateway) requeueLossReport(ctx context.Context, d *disk, lost error) {
	if !errors.Is(lost, sheep.ErrLostWrites) {
		return
	}
	if err := g.losses.ReportLoss(ctx, d.id); err == nil {
		sheep.Acked(lost)
	} else if ctx.Err() == nil {
		g.log.Error("cannot tell the cluster that writes were lost", "vdi", d.id, "err", err)
	}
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
			g.Go(func(ctx context.Context) { g.flushInBackground(ctx, d) })
		}
	}
}

// flushInBackground flushes d for no client, so it passes a write loss on to the cluster
// log.
func (g *Gateway) flushInBackground(ctx context.Context, d *disk) {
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

// FlushOwned flushes and gives up every VDI that this gateway owns. A node calls it before
// it leaves. A VDI whose flush fails keeps its owner.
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

// disown flushes a VDI and gives it up, unless a plan or a hand-over is under way.
func (g *Gateway) disown(ctx context.Context, d *disk, own cluster.Ownership) error {
	free := !own.Plan && !own.Draining
	if free {
		d.mu.Lock()
		d.leaving = true
		d.mu.Unlock()
		if err := d.waitQuiet(ctx); err != nil {
			return fmt.Errorf("release VDI %v: %w", d.id, err)
		}
	}
	err := g.lastFlush(ctx, d.id)
	g.requeueLossReport(ctx, d, err)
	if err == nil && free {
		err = g.ownerships.Disown(ctx, d.id, own.Generation)
	}
	return err
}

// drain waits for the requests in flight under the generation mine, flushes, and lets the
// next owner in. It goes on after a failed flush: the next owner may be the plan that
// frees space. The cluster log then reports the writes that are lost.
func (g *Gateway) drain(ctx context.Context, d *disk, mine sheep.Generation) {
	if !g.awaitDrain(ctx, d, mine) {
		return
	}
	if err := g.lastFlush(ctx, d.id); err != nil {
		g.log.Error("cannot flush a VDI that is handed over", "vdi", d.id, "err", err)
		g.requeueLossReport(ctx, d, err)
	}
	if err := g.ownerships.Drained(ctx, d.id, mine); err != nil && ctx.Err() == nil {
		g.log.Error("cannot tell the cluster that a VDI is drained", "vdi", d.id, "err", err)
	}
}

// awaitDrain waits for the requests in flight, and reports whether the drain goes on. One of
// them may wait for an absent node. So it calls the drain off once the plan that asked for it
// has given up, and the disk serves its other requests again.
func (g *Gateway) awaitDrain(ctx context.Context, d *disk, mine sheep.Generation) bool {
	for {
		own, changed := d.now()
		if own.Optional {
			if err := g.ownerships.Undrain(ctx, d.id, mine); !errors.Is(err, sheep.ErrStaleOwner) {
				return false // it is called off, or this node has left the cluster
			}
		}
		select {
		case <-d.whenQuiet():
			return true
		case <-changed:
		case <-ctx.Done():
			return false
		}
	}
}
