package gateway

import (
	"context"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
)

// A Cache is a link that holds back writes and keeps what it has read. It stands in front
// of Parts.Below, and is right only as long as no other gateway writes.
type Cache interface {
	Below

	// Drain flushes a VDI whose ownership is about to end.
	Drain(ctx context.Context, vdi sheep.VDIID) error

	// Release forgets a VDI whose owner has changed. It must not wait.
	Release(vdi sheep.VDIID)

	// Invalidate drops what the cache has read of a VDI.
	Invalidate(vdi sheep.VDIID)
}

// wantsCache reports whether the node, the client and the operator allow the cache to serve
// a request. Plans and the parts of exclusive requests always go to the cluster.
func (g *Gateway) wantsCache(ref sheep.Ref) bool {
	by := ref.Caller
	return g.cache != nil && by != nil && by.WriteBack && !by.Granted() && g.cluster.View().Cacheable(ref.ID.VDI())
}

// cacheForRead says when the cache may serve a read. The data of a snapshot never changes,
// so every node may cache it. Only the owner may cache the objects of a head.
func (g *Gateway) cacheForRead(ref sheep.Ref) (always, ifOwned bool) {
	if !g.wantsCache(ref) {
		return false, false
	}
	v, ok := g.cluster.VDI(ref.ID.VDI())
	return v.Snapshot && ref.ID.Kind() == sheep.KindData, ok && !v.Snapshot
}

// releaseCache tells the cache that the owner of a VDI has changed. A snapshot stays cached:
// its owner changes with every clone, and writes only metadata. If its number is used again,
// the first write to the new VDI releases it.
func (g *Gateway) releaseCache(vdi sheep.VDIID) {
	if g.cache == nil {
		return
	}
	if v, _ := g.cluster.VDI(vdi); !v.Snapshot || v.Deleted {
		g.cache.Release(vdi)
	}
}

// lastFlush flushes a VDI whose ownership is about to end.
func (g *Gateway) lastFlush(ctx context.Context, vdi sheep.VDIID) error {
	if g.cache == nil {
		return g.below.Flush(ctx, vdi)
	}
	return g.cache.Drain(ctx, vdi)
}

// Resume holds all requests to a VDI until the cluster serves and replay has returned. replay
// may take the ownership to push what the cache has kept over a crash. The caller must call
// Resume before the gateway gets its first request.
func (g *Gateway) Resume(vdi sheep.VDIID, replay func(context.Context)) {
	d := g.disk(vdi)
	d.mu.Lock()
	d.resuming = true
	a := d.admitted(0, false) // a drain waits for the replay
	d.mu.Unlock()
	g.Go(func(ctx context.Context) {
		if g.cluster.Wait(ctx, func(v *cluster.View) bool { return v.Serving() == nil }) == nil {
			replay(ctx)
		}
		d.release(a)
		d.mu.Lock()
		defer d.mu.Unlock()
		d.resuming = false
	})
}
