package gateway

import (
	"context"
	"time"

	"sheepdog/sheep"
)

// Owns returns the generation under which this gateway owns vdi and may answer clients, or
// 0. While the number stays the same, no other gateway writes the VDI.
func (g *Gateway) Owns(vdi sheep.VDIID) sheep.Generation {
	d := g.disk(vdi)
	d.mu.Lock()
	own := d.admitting()
	mine := own.Owner == g.self && !own.Plan && !own.Draining
	d.mu.Unlock()
	if !mine || g.cluster.Lease() != nil { // the lease comes second, so it covers the ownership
		return 0
	}
	return own.Generation
}

// Owned serves the requests that other gateways forward. It answers them if
// this gateway is the owner and refuses them with a *sheep.NotOwnerError
// otherwise; it never forwards them again.
type Owned struct {
	g    *Gateway
	from sheep.Incarnation // the gateway that forwards
}

// Owned returns the service for the gateway with the incarnation from.
func (g *Gateway) Owned(from sheep.Incarnation) Owned { return Owned{g: g, from: from} }

// Read is Gateway.Read at the owner.
func (o Owned) Read(ctx context.Context, ref sheep.Ref, p []byte, off uint32) error {
	if o.g.cache == nil || !ref.ID.Metadata() { // a listing of the disks must not empty the cache
		o.noteForwarded(ref.ID.VDI())
	}
	return o.g.read(ctx, ref, p, off, false)
}

// Write is Gateway.Write at the owner.
func (o Owned) Write(ctx context.Context, ref sheep.Ref, w *sheep.Write) error {
	o.noteForwarded(ref.ID.VDI())
	d, a, err := o.admit(ctx, ref.Caller, ref.ID.VDI())
	if err != nil {
		return err
	}
	defer d.release(a)
	if err := checkClaim(ref.Caller, d); err != nil {
		return err
	}
	return o.g.write(ctx, d, a.generation, ref, w)
}

// Remove is Gateway.Remove at the owner.
func (o Owned) Remove(ctx context.Context, ref sheep.Ref) error {
	d, a, err := o.admit(ctx, ref.Caller, ref.ID.VDI())
	if err != nil {
		return err
	}
	defer d.release(a)
	if err := checkClaim(ref.Caller, d); err != nil {
		return err
	}
	return o.g.remove(ctx, d, a.generation, ref)
}

// Flush is Gateway.Flush at the owner. The owner cannot tell whether its answer reaches
// the client. So a write loss stays in the cluster log until the other gateway acknowledges it.
func (o Owned) Flush(ctx context.Context, vdi sheep.VDIID) error {
	d, a, err := o.admit(ctx, nil, vdi)
	if err != nil {
		return err
	}
	defer d.release(a)
	if o.g.unreportedLoss(d).Unverifiable {
		_ = o.g.cluster.Sync(ctx) // without the latest acknowledgement the client hears of the loss again
	}
	return o.g.flush(ctx, d)
}

// admit admits a request if this gateway owns the VDI. The caller releases the disk.
func (o Owned) admit(ctx context.Context, by *sheep.Caller, vdi sheep.VDIID) (*disk, admission, error) {
	d := o.g.disk(vdi)
	a, err := d.admitWrite(ctx, o.g, by, false)
	if err == nil && !a.owned {
		err = &sheep.NotOwnerError{VDI: vdi, Owner: a.remote}
	}
	return d, a, err
}

// noteForwarded hands vdi over to the gateway that forwards if this node's own clients
// have left it alone for a while. So the ownership follows a guest that has migrated, and
// its requests save a hop.
func (o Owned) noteForwarded(vdi sheep.VDIID) {
	g, d := o.g, o.g.disk(vdi)
	d.mu.Lock()
	defer d.mu.Unlock()
	own := d.admitting()
	if own.Owner != g.self || own.Plan || own.Draining || d.locals > 0 || time.Since(d.lastLocal) < idleAfter {
		return
	}
	d.leaving = true
	g.Go(func(ctx context.Context) {
		if err := g.handOver(ctx, vdi, own.Generation, o.from); err != nil {
			g.log.Debug("cannot hand a VDI over", "vdi", vdi, "err", err)
			d.mu.Lock()
			d.leaving, d.lastLocal = false, time.Now() // the next attempt comes after idleAfter
			d.mu.Unlock()
		}
	})
}

// handOver proposes another owner. A drain that cannot push loses the cached writes, so the
// VDI stays here until they are pushed.
func (g *Gateway) handOver(ctx context.Context, vdi sheep.VDIID, gen sheep.Generation, to sheep.Incarnation) error {
	if g.cache != nil {
		if err := g.cache.Drain(ctx, vdi); err != nil {
			return err
		}
	}
	return g.ownerships.HandOver(ctx, vdi, gen, to)
}
