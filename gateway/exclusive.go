package gateway

import (
	"context"
	"errors"

	"sheepdog/sheep"
	"sheepdog/sheep/base/inflight"
)

// Exclusive runs fn as the owner while no other request to the object is in flight. below
// is the next link, under the generation of the ownership. Requests that fn makes through
// the gateway must name part as their caller: a drain waits for fn, so they must not wait
// for the drain. If another gateway owns the VDI, the error is a *sheep.NotOwnerError.
func (g *Gateway) Exclusive(ctx context.Context, ref sheep.Ref, fn func(part *sheep.Caller, below sheep.Objects) error) error {
	return g.ExclusiveRange(ctx, ref, 0, whole, fn)
}

// ExclusiveRange is Exclusive for the bytes [from, to) of the object.
func (g *Gateway) ExclusiveRange(ctx context.Context, ref sheep.Ref, from, to uint64, fn func(part *sheep.Caller, below sheep.Objects) error) error {
	d := g.disk(ref.ID.VDI())
	a, err := g.route(ctx, ref.Caller, d, nil)
	if err != nil {
		return err
	}
	defer d.release(a)
	t, err := d.order.enter(ctx, ref, from, to, true)
	if err != nil {
		return err
	}
	defer d.order.leave(ref.ID, t)
	part := ref.Caller.Copy()
	part.Present = nil // the request has begun
	part.Grant = grant{vdi: d.id, generation: a.generation, outer: part.Grant}
	return fn(&part, granted{g, &part})
}

// A grant adds the VDI of an admitted request to the outer grant, which may be nil.
type grant struct {
	vdi        sheep.VDIID
	generation sheep.Generation
	outer      sheep.Grant
}

func (g grant) Generation(vdi sheep.VDIID) sheep.Generation {
	switch {
	case vdi == g.vdi:
		return g.generation
	case g.outer != nil:
		return g.outer.Generation(vdi)
	}
	return 0
}

// granted passes requests to the next link, under the generations of its caller's grant.
type granted struct {
	gateway *Gateway
	by      *sheep.Caller
}

func (g granted) Read(ctx context.Context, ref sheep.Ref, p []byte, off uint32) error {
	ref.Caller = g.by
	return g.gateway.below.Read(ctx, ref, p, off)
}

func (g granted) Write(ctx context.Context, ref sheep.Ref, w *sheep.Write) error {
	ref.Caller, ref.Generation = g.by, g.by.Grant.Generation(ref.ID.VDI())
	if w.From != nil {
		return g.gateway.copyOnWrite(ctx, ref, w)
	}
	return g.gateway.below.Write(ctx, ref, w)
}

func (g granted) Remove(ctx context.Context, ref sheep.Ref) error {
	ref.Caller, ref.Generation = g.by, g.by.Grant.Generation(ref.ID.VDI())
	return g.gateway.below.Remove(ctx, ref)
}

// ForwardWrite sends a write that Exclusive refused to the owner. After a
// *sheep.NotOwnerError the caller starts again with Exclusive, because this gateway may be
// the owner by then.
func (g *Gateway) ForwardWrite(ctx context.Context, ref sheep.Ref, w *sheep.Write) error {
	return g.forwardOnce(ctx, ref, func(owner sheep.Node) error { return g.owners.Write(ctx, owner, ref, w) })
}

// ForwardUpkeep is ForwardWrite for an upkeep.
func (g *Gateway) ForwardUpkeep(ctx context.Context, ref sheep.Ref, u sheep.Upkeep) error {
	return g.forwardOnce(ctx, ref, func(owner sheep.Node) error { return g.owners.Upkeep(ctx, owner, ref, u) })
}

// ForwardDecref is ForwardWrite for a release. With uncertain, the owner has failed and may
// have counted the release, so the caller must not send it again.
func (g *Gateway) ForwardDecref(ctx context.Context, ref sheep.Ref, generation, count uint32) (uncertain bool, err error) {
	err = g.forwardOnce(ctx, ref, func(owner sheep.Node) error {
		err := g.owners.Decref(ctx, owner, ref, generation, count)
		uncertain = err != nil && !errors.Is(err, sheep.ErrNotOwner)
		return err
	})
	return uncertain, err
}

// forwardOnce sends a change to the owner once. If another attempt may succeed,
// forwardOnce pauses and returns a *sheep.NotOwnerError, so that the caller begins anew.
func (g *Gateway) forwardOnce(ctx context.Context, ref sheep.Ref, send func(sheep.Node) error) error {
	d := g.disk(ref.ID.VDI())
	own, changed := d.now()
	if own.Owner == 0 || own.Owner == g.self {
		return &sheep.NotOwnerError{VDI: d.id}
	}
	inflight.Of(ctx).AsksOwner(own.Node)
	err := send(own.Node)
	if !sheep.NextOwner.MayCure(err) {
		return err
	}
	if err := d.waitChange(ref.Caller.Waiting(ctx), g, changed); err != nil {
		return err
	}
	return &sheep.NotOwnerError{VDI: d.id, Owner: own.Node}
}
