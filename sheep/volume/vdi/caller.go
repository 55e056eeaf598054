package vdi

import (
	"context"

	"sheepdog/sheep"
)

// onBehalf returns a Guard that makes all its requests on behalf of by. One request of a
// client may cause many, and each must carry the client's terms. If by is nil, onBehalf
// returns g.
func (g *Guard) onBehalf(by *sheep.Caller) *Guard {
	if by == nil || by == g.caller {
		return g
	}
	return &Guard{guardState: g.guardState, caller: by, gateway: g.gateway, next: proxy{g.gateway, by}}
}

// exclusive is Next.Exclusive. fn must make its requests through the Guard that it gets.
func (g *Guard) exclusive(ctx context.Context, id sheep.ObjectID, fn func(g *Guard, below sheep.Objects) error) error {
	return g.gateway.Exclusive(ctx, sheep.Ref{ID: id, Caller: g.caller}, func(part *sheep.Caller, below sheep.Objects) error {
		return fn(g.onBehalf(part), below)
	})
}

// A proxy enters its caller into the requests that it passes to the gateway.
type proxy struct {
	Next
	caller *sheep.Caller
}

func (p proxy) sign(ref sheep.Ref) sheep.Ref {
	ref.Caller = p.caller
	return ref
}

func (p proxy) Read(ctx context.Context, ref sheep.Ref, buf []byte, off uint32) error {
	return p.Next.Read(ctx, p.sign(ref), buf, off)
}

func (p proxy) Write(ctx context.Context, ref sheep.Ref, w *sheep.Write) error {
	return p.Next.Write(ctx, p.sign(ref), w)
}

func (p proxy) Remove(ctx context.Context, ref sheep.Ref) error {
	return p.Next.Remove(ctx, p.sign(ref))
}

func (p proxy) ForwardWrite(ctx context.Context, ref sheep.Ref, w *sheep.Write) error {
	return p.Next.ForwardWrite(ctx, p.sign(ref), w)
}

func (p proxy) ForwardUpkeep(ctx context.Context, ref sheep.Ref, u sheep.Upkeep) error {
	return p.Next.ForwardUpkeep(ctx, p.sign(ref), u)
}

func (p proxy) ForwardDecref(ctx context.Context, ref sheep.Ref, generation, count uint32) (bool, error) {
	return p.Next.ForwardDecref(ctx, p.sign(ref), generation, count)
}
