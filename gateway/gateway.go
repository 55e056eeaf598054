// Package gateway is the front door of object I/O. It lets one gateway at a time write a
// VDI, and runs overlapping requests in the order of their arrival.
//
// The first write to a VDI takes its ownership through the cluster log. The owner orders
// all requests to the VDI's objects and passes them down under the generation of its
// ownership. The other gateways forward their writes to the owner. They forward their reads
// too, so no client reads a write and then its absence.
//
// A living owner loses a VDI to a plan, to a client that moves, or to a gateway that forwards
// while the owner's own clients are idle. The owner then drains: it admits no more requests,
// waits for those in flight, flushes, and says so in the log.
//
// A change that has begun runs to its end, so its context must last as long as the daemon.
// A change that still waits ends with its client: see sheep.Caller.
package gateway

import (
	"context"
	"fmt"
	"log/slog"
	"math"
	"sync"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/base/inflight"
	"sheepdog/sheep/cluster"
)

// Ownerships changes the owners of VDIs in the cluster log. *cluster.Owners implements it.
type Ownerships interface {
	Own(ctx context.Context, vdi sheep.VDIID) (cluster.Ownership, error)
	HandOver(ctx context.Context, vdi sheep.VDIID, g sheep.Generation, to sheep.Incarnation) error
	Drained(ctx context.Context, vdi sheep.VDIID, g sheep.Generation) error
	Undrain(ctx context.Context, vdi sheep.VDIID, g sheep.Generation) error
	Disown(ctx context.Context, vdi sheep.VDIID, g sheep.Generation) error
}

// Losses keeps the write losses that no client has heard of.
type Losses interface {
	PossibleLoss(vdi sheep.VDIID) cluster.WriteLoss
	ReportLoss(ctx context.Context, vdi sheep.VDIID) error
	AckLoss(ctx context.Context, vdi sheep.VDIID, d cluster.WriteLoss) error
}

// Membership is what this node knows of the cluster.
type Membership interface {
	Lease() error
	Sync(ctx context.Context) error
	VDI(id sheep.VDIID) (sheep.VDI, bool)
	View() *cluster.View
	Wait(ctx context.Context, ok func(*cluster.View) bool) error
}

// Owners sends requests to the gateway that owns a VDI.
type Owners interface {
	Read(ctx context.Context, owner sheep.Node, ref sheep.Ref, p []byte, off uint32) error
	Write(ctx context.Context, owner sheep.Node, ref sheep.Ref, w *sheep.Write) error
	Remove(ctx context.Context, owner sheep.Node, ref sheep.Ref) error
	Flush(ctx context.Context, owner sheep.Node, vdi sheep.VDIID) error
	Upkeep(ctx context.Context, owner sheep.Node, ref sheep.Ref, u sheep.Upkeep) error
	Decref(ctx context.Context, owner sheep.Node, ref sheep.Ref, generation, count uint32) error
}

// Below is the next link.
type Below interface {
	sheep.Objects
	sheep.Flusher
}

// Stored is the link below the cache.
type Stored interface {
	Below

	// Dense reports whether an object has the space for all its bytes.
	Dense(ctx context.Context, ref sheep.Ref) (bool, error)
}

var (
	_ sheep.Objects = (*Gateway)(nil)
	_ sheep.Flusher = (*Gateway)(nil)
)

// retryAfter is the pause before a request asks an owner again. A change of the ownership
// ends the pause early.
const retryAfter = 20 * time.Millisecond

// idleAfter is how long the owner's own clients must be idle before it hands a VDI over.
const idleAfter = 2 * time.Second

// whole is the end of the range of a request to a whole object.
const whole = math.MaxUint64

// A Gateway serves the object requests of this node's clients. Owned serves the requests
// that other gateways forward to it.
type Gateway struct {
	below      Below // the cache if there is one, else direct
	direct     Stored
	cache      Cache // may be nil
	cluster    Membership
	ownerships Ownerships
	losses     Losses
	owners     Owners
	self       sheep.Incarnation
	log        *slog.Logger

	mu     sync.Mutex
	disks  map[sheep.VDIID]*disk // guarded by mu
	tasks  []func(context.Context)
	wakeup chan struct{} // has room for one: tasks is not empty
}

// Parts is what a Gateway is made of.
type Parts struct {
	Below      Stored
	Cache      Cache // nil if the node has none
	Cluster    Membership
	Ownerships Ownerships
	Losses     Losses
	Owners     Owners
	Self       sheep.Incarnation
	Log        *slog.Logger
}

// New returns a gateway. The caller must call Run, and Ownership for each change of an owner.
func New(p Parts) *Gateway {
	var below Below = p.Below
	if p.Cache != nil {
		below = p.Cache
	}
	return &Gateway{
		below: below, direct: p.Below, cache: p.Cache,
		cluster: p.Cluster, ownerships: p.Ownerships, losses: p.Losses,
		owners: p.Owners, self: p.Self, log: p.Log,
		disks:  make(map[sheep.VDIID]*disk),
		wakeup: make(chan struct{}, 1),
	}
}

// Run drains, flushes and hands over VDIs in the background until ctx ends.
func (g *Gateway) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	for {
		select {
		case <-g.wakeup:
		case <-ctx.Done():
			return nil
		}
		g.mu.Lock()
		tasks := g.tasks
		g.tasks = nil
		g.mu.Unlock()
		for _, task := range tasks {
			wg.Go(func() { task(ctx) })
		}
	}
}

// Write changes the object, after the earlier requests to the same range.
func (g *Gateway) Write(ctx context.Context, ref sheep.Ref, w *sheep.Write) error {
	d := g.disk(ref.ID.VDI())
	a, err := g.route(ctx, ref.Caller, d, func(owner sheep.Node) error { return g.owners.Write(ctx, owner, ref, w) })
	if !a.owned {
		return err
	}
	defer d.release(a)
	return g.write(ctx, d, a.generation, ref, w)
}

// Remove removes the object, after the earlier requests to it.
func (g *Gateway) Remove(ctx context.Context, ref sheep.Ref) error {
	d := g.disk(ref.ID.VDI())
	a, err := g.route(ctx, ref.Caller, d, func(owner sheep.Node) error { return g.owners.Remove(ctx, owner, ref) })
	if !a.owned {
		return err
	}
	defer d.release(a)
	return g.remove(ctx, d, a.generation, ref)
}

// route brings a change to the owner of d, and takes the ownership if it is free. If the
// admission is owned, the caller applies the change and releases d. Otherwise the error
// is the outcome of the change: that of send, or a *sheep.NotOwnerError if send is nil.
func (g *Gateway) route(ctx context.Context, by *sheep.Caller, d *disk, send func(owner sheep.Node) error) (admission, error) {
	for {
		a, err := d.admitWrite(ctx, g, by, !by.Forwarded())
		switch {
		case err != nil:
			return admission{}, err
		case a.owned:
			if err := checkClaim(by, d); err != nil {
				d.release(a)
				return admission{}, err
			}
			return a, nil
		case send == nil:
			return admission{}, &sheep.NotOwnerError{VDI: d.id, Owner: a.remote}
		}
		inflight.Of(ctx).AsksOwner(a.remote)
		if err := send(a.remote); !sheep.NextOwner.MayCure(err) {
			return admission{}, err
		}
		if err := d.waitChange(by.Waiting(ctx), g, a.changed); err != nil {
			return admission{}, err
		}
	}
}

// checkClaim refuses an admitted change whose connection may not change the disk. If the
// connection loses that right afterwards, the owner drains, and so waits for this change.
func checkClaim(by *sheep.Caller, d *disk) error {
	if by.Granted() {
		return nil // the enclosing request or plan has passed the check
	}
	if _, err := by.Check(d.id); err != nil {
		return fmt.Errorf("change VDI %v: %w", d.id, err)
	}
	return nil
}

// write applies an admitted write under its range lock. A creation locks the whole object,
// because it replaces all bytes.
func (g *Gateway) write(ctx context.Context, d *disk, gen sheep.Generation, ref sheep.Ref, w *sheep.Write) error {
	if v, ok := g.cluster.VDI(d.id); ok && v.Snapshot && (ref.ID.Kind() == sheep.KindData || ref.ID.Kind() == sheep.KindBTree) {
		// A snapshot was taken while the request waited for admission.
		return fmt.Errorf("write object %v: %w", ref.ID, sheep.ErrReadOnly)
	}
	from, to := uint64(w.Off), uint64(w.Off)+uint64(w.Len())
	if w.Create {
		from, to = 0, whole
	}
	t, err := d.order.enter(ctx, ref, from, to, true)
	if err != nil {
		return err
	}
	defer d.order.leave(ref.ID, t)
	ref.Generation = gen
	if w.From != nil {
		return g.copyOnWrite(ctx, ref, w)
	}
	ref.Cache = g.wantsCache(ref)
	if err := g.below.Write(ctx, ref, w); err != nil || !ref.Cache || g.cluster.Lease() == nil {
		return err
	}
	// Without a lease only the holders know whether this gateway is still the owner.
	ref.Cache = false
	return g.below.Write(ctx, ref, w)
}

// remove applies an admitted removal under the lock of the whole object.
func (g *Gateway) remove(ctx context.Context, d *disk, gen sheep.Generation, ref sheep.Ref) error {
	t, err := d.order.enter(ctx, ref, 0, whole, true)
	if err != nil {
		return err
	}
	defer d.order.leave(ref.ID, t)
	ref.Generation = gen
	return g.below.Remove(ctx, ref)
}
