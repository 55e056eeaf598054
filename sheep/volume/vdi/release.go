package vdi

import (
	"context"
	"errors"
	"fmt"

	"sheepdog/sheep"
	"sheepdog/sheep/base/wait"
)

// removals is how many objects are removed at a time.
const removals = 16

// A drop is a slot whose object is to be released.
type drop struct {
	owner sheep.VDIID
	index uint32
	ref   gref
}

func (d drop) id() sheep.ObjectID { return sheep.DataObject(d.owner, d.index) }

// unshared reports whether only the map of v can name the object. That holds for a
// head's own objects, because only the maps of snapshots are copied.
func (d drop) unshared(v sheep.VDI) bool {
	return d.owner == v.ID && !v.Snapshot && d.ref == gref{}
}

// removeUnshared removes the objects that no other map can name, and returns the other
// drops. The caller has exclusive access to the inode of v.
func (g *Guard) removeUnshared(ctx context.Context, below sheep.Objects, v sheep.VDI, drops []drop) []drop {
	var mine, rest []drop
	for _, d := range drops {
		if d.unshared(v) {
			mine = append(mine, d)
		} else {
			rest = append(rest, d)
		}
	}
	err := wait.Each(mine, removals, func(d drop) error { return ignoreMissing(below.Remove(ctx, v.Ref(d.id()))) })
	if err != nil {
		g.cfg.Log.Warn("released objects were not removed, they leak", "vdi", v.ID, "err", err)
	}
	return rest
}

// maxReleasing bounds the releases that run after their requests. A crash leaks their objects.
const maxReleasing = 16

// releaseSoon is releaseAll without the wait, while few releases run. The ledger took two
// fifths of the first write to a shared object.
func (g *Guard) releaseSoon(ctx context.Context, vdi sheep.VDIID, drops []drop) {
	if len(drops) == 0 || g.cfg.Go == nil || !g.releasing.TryAcquire(1) {
		g.releaseAll(ctx, vdi, drops)
		return
	}
	own := &Guard{guardState: g.guardState, gateway: g.gateway, next: g.gateway} // the caller ends with its request
	g.cfg.Go(func(ctx context.Context) {
		defer g.releasing.Release(1)
		own.releaseAll(ctx, vdi, drops)
	})
}

// FinishReleases waits for the releases that have outlived their requests. From then on every
// request waits for its own. A node calls it once, before it stops.
func (g *Guard) FinishReleases(ctx context.Context) error {
	return g.releasing.Acquire(ctx, maxReleasing)
}

// release counts d as released, and removes the object if that was the last
// reference. The slot of d must be durably empty or marked.
func (g *Guard) release(ctx context.Context, d drop) error {
	g = g.onBehalf(g.caller.WithoutClaim()) // the client had a right to the slot
	v, ok := g.table.VDI(d.owner)
	if !ok {
		return fmt.Errorf("release object %v: %w", d.id(), sheep.ErrNoVDI)
	}
	if d.ref != (gref{}) {
		return g.Decref(ctx, sheep.Ref{ID: d.id()}, d.ref.generation, d.ref.count)
	}
	// The reference was never counted, yet the object may be shared: a client has
	// written the slot itself, or the VDI is a snapshot. The maps decide.
	return g.removeUnreferenced(ctx, g.next, v, d.id())
}

// removeUnreferenced removes data object id of v and its ledger through remover, unless
// a map names the object.
func (g *Guard) removeUnreferenced(ctx context.Context, remover sheep.Objects, v sheep.VDI, id sheep.ObjectID) error {
	if live(v) {
		return nil // its own client may be making the object anew
	}
	if err := g.cfg.AllKnown(ctx); err != nil {
		return err
	}
	refs, err := g.references(ctx, g.next, id)
	if err != nil || len(refs) > 0 {
		return err
	}
	return g.removeCounted(ctx, remover, v, id)
}

// live reports whether clients may create data objects of v.
func live(v sheep.VDI) bool { return !v.Snapshot && !v.Deleted }

// removeCounted removes a formerly shared object, then its ledger. In the other order a
// crash would leave an object whose count starts again.
func (g *Guard) removeCounted(ctx context.Context, remover sheep.Objects, v sheep.VDI, id sheep.ObjectID) error {
	if err := ignoreMissing(remover.Remove(ctx, trashed(v, id, g.familyOf(ctx, remover, v)))); err != nil {
		return err
	}
	return ignoreMissing(remover.Remove(ctx, v.Ref(id.Ledger())))
}

func ignoreMissing(err error) error {
	if errors.Is(err, sheep.ErrNoObject) {
		return nil
	}
	return err
}
