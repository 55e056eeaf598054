package plans

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/inode"
	"sheepdog/sheep/volume/vdi"
)

// executeNew runs planNew.
func (o *Operations) executeNew(ctx context.Context, t Task, p newPlan) (planResult, []sheep.VDIChange, error) {
	if err := p.check(); err != nil {
		return planResult{}, nil, err
	}
	b, err := o.prepare(ctx, t, p)
	if err != nil {
		return planResult{}, nil, err
	}
	return o.build(ctx, t, &b)
}

// build freezes the VDIs involved, runs the builders, and returns the first new VDI. It
// freezes all of them before it reads any parent, so a snapshot has every write that was
// answered before it.
func (o *Operations) build(ctx context.Context, t Task, builders ...*builder) (planResult, []sheep.VDIChange, error) {
	var involved []sheep.VDIID
	for _, b := range builders {
		involved = append(involved, b.involved()...)
	}
	if err := t.Freeze(ctx, involved...); err != nil {
		return planResult{}, nil, err
	}
	size := 0
	for _, b := range builders {
		if err := o.readParents(ctx, b, builders[0]); err != nil {
			return planResult{}, nil, err
		}
		size += 2*(changeSize+len(b.child.Name)+len(b.child.Policy.Class)) + len(b.profile.Labels) + len(b.frozenProfile.Labels)
	}
	if size > maxChanges {
		return planResult{}, nil, fmt.Errorf("%w: the volumes have too many labels for one operation", sheep.ErrInvalid)
	}
	first := builders[0]
	err := run(ctx, o.progress, builders...)
	changes := o.abandoned(builders)
	if err == nil || errors.Is(err, errInodeLost) {
		changes = completed(builders)
	}
	if err != nil {
		return planResult{}, changes, fmt.Errorf("make VDI %v of %q: %w", first.child.ID, first.child.Name, err)
	}
	copies, _ := first.child.Policy.Wire()
	return planResult{VDI: first.child.ID, Copies: copies, BlockShift: first.child.BlockShift}, changes, nil
}

// One entry of the log has all changes of a plan. These are bounds in bytes.
const (
	changeSize = 40 // of a change, without names, labels and class
	maxChanges = 120 << 10
)

// completed returns the effects of the builders whose inodes have their names.
func completed(builders []*builder) (changes []sheep.VDIChange) {
	for _, b := range builders {
		if b.at == named {
			changes = append(changes, b.changes()...)
		}
	}
	return changes
}

// changes returns the effects of a builder that has run.
func (b *builder) changes() []sheep.VDIChange {
	child := b.child
	child.Snapshot, child.Labels = b.childTag != nil, b.profile.Labels
	changes := []sheep.VDIChange{{VDI: child, Disk: b.disk}}
	frozen := b.stale
	if b.frozen != nil {
		b.frozen.Labels = b.frozenProfile.Labels
		frozen = append(frozen, *b.frozen)
	}
	for _, v := range frozen {
		v.Snapshot = true
		changes = append(changes, sheep.VDIChange{VDI: v})
	}
	return changes
}

// abandoned returns the changes after the plan has failed. A plan that was given up leaves its
// nameless inodes behind. They count as deleted VDIs, so that no other VDI gets their numbers.
func (o *Operations) abandoned(builders []*builder) (changes []sheep.VDIChange) {
	if o.progress.givenUp() == nil {
		return nil
	}
	for _, b := range builders {
		changes = append(changes, sheep.VDIChange{VDI: deleted(b.child)})
	}
	return changes
}

// allKnown is vdi.GuardConfig.AllKnown within a plan.
func (o *Operations) allKnown(ctx context.Context) error {
	defer o.progress.await(0, "the nodes to list their volumes (dog node recovery waiting)")()
	return o.guard.AllKnown(ctx)
}

// prepare checks p and chooses the base, the head to freeze and the new number, which is none
// of taken. It changes nothing.
func (o *Operations) prepare(ctx context.Context, t Task, p newPlan, taken ...sheep.VDIID) (builder, error) {
	b := builder{next: o.next, retry: t.Retry, index: t.Index, time: p.Time, log: o.cfg.Log}
	s := search{o: o, query: query{Name: p.Name}, time: p.Time}
	head, err := s.run(ctx)
	switch {
	case p.Snapshot && err != nil:
		return b, err
	case p.Snapshot:
		b.frozen, b.tag = &head, p.tag
		if p.ofHead {
			p.Base = head.ID
		}
		if !t.Retry && p.alters(head) && o.cfg.Protected(head.ID) { // a resumed plan has passed this test
			return b, fmt.Errorf("VDI %q: %w", p.Name, sheep.ErrProtected)
		}
	case err == nil:
		return b, fmt.Errorf("VDI %q: %w", p.Name, sheep.ErrVDIExists)
	case !errors.Is(err, sheep.ErrNoVDI):
		return b, err
	case p.Base == 0 && o.dir.Defaults().Recycle && len(o.named(p.Name)) > 0: // as in C
		return b, fmt.Errorf("VDI %q still has snapshots: %w", p.Name, sheep.ErrVDIExists)
	}
	if p.Base != 0 {
		base, ok := o.dir.VDI(p.Base)
		if !ok || base.Deleted {
			return b, fmt.Errorf("base VDI %v: %w", p.Base, proto.ErrBaseVDIRead)
		}
		if !p.freezesBase && (b.frozen == nil || base.ID != b.frozen.ID) {
			if snapshot, err := s.isSnapshot(ctx, base); err != nil {
				return b, vdi.WithResult(proto.ErrBaseVDIRead, err)
			} else if !snapshot {
				return b, fmt.Errorf("%w: base VDI %v is not a snapshot", sheep.ErrInvalid, p.Base)
			}
		}
		b.base = &base
	}
	if !t.Retry { // else rewind has waited for that
		if err := o.allKnown(ctx); err != nil {
			return b, fmt.Errorf("a number for VDI %q: %w", p.Name, err)
		}
	}
	if b.child, err = o.child(p, b.base, taken); err != nil {
		return b, err
	}
	if b.size, b.stale = p.Size, s.stale; b.base != nil {
		b.mapCopy = o.guard.MapCopy(*b.base, b.child, t.Retry)
	}
	if limit := inode.MaxSize(b.child.BlockShift, b.child.Hyper); p.Size > limit {
		return b, fmt.Errorf("%w: %d bytes, and the map of this volume holds at most %d", sheep.ErrInvalid, p.Size, limit)
	}
	return b, nil
}

// alters reports whether a client replaces the content of head, or begins to rewrite its objects.
func (p newPlan) alters(head sheep.VDI) bool {
	return !p.publishes && (p.Base != head.ID || p.policy != sheep.Policy{})
}

// child returns the VDI that p creates. A VDI that shares objects with base gets the
// policy and object size of base, whatever NEW_VDI asks for: the client may have missed
// an alter-copy.
func (o *Operations) child(p newPlan, base *sheep.VDI, taken []sheep.VDIID) (sheep.VDI, error) {
	v := sheep.VDI{Name: p.Name, SnapID: o.nextSnapID(p.Name), Parent: p.Base, Hyper: p.StorePolicy == proto.StoreHyper}
	if base != nil {
		v.Policy, v.BlockShift, v.Hyper = cmp.Or(p.policy, base.Policy).On(base.Policy.Class), base.BlockShift, base.Hyper
	} else {
		d := o.dir.Defaults()
		if p.Copies == 0 {
			p.Copies, p.CopyPolicy = d.Copies, d.CopyPolicy
		}
		if p.BlockShift == 0 && !v.Hyper {
			p.BlockShift = d.BlockShift
		}
		if p.BlockShift == 0 {
			p.BlockShift = sheep.DefaultBlockShift
		}
		var err error
		if v.Policy, err = sheep.PolicyFromWire(p.Copies, p.CopyPolicy); err != nil {
			return v, err
		}
		v.BlockShift = p.BlockShift
	}
	if p.class != nil {
		v.Policy.Class = *p.class
	}
	var err error
	v.ID, err = o.freeNumber(p.Name, taken...)
	return v, err
}

// readParents reads the headers of base and of the head again, because clients could change
// them until the freeze.
//
// It also chooses the id and the profile of the volume. A VDI keeps those of the head that it
// succeeds, or else of a base with its name. An inserted snapshot has those of first, the new head.
func (o *Operations) readParents(ctx context.Context, b, first *builder) (err error) {
	b.disk = sheep.NewDiskID(rand.Uint64())
	if b.base != nil {
		if err := o.readBase(ctx, b); err != nil {
			return err
		}
	}
	switch {
	case b.childTag != nil:
		b.disk, b.profile = first.disk, first.profile
	case b.order != 0:
		b.profile.Order = b.order
		b.profile.Labels, err = b.profile.Labels.With(b.labels)
	case b.frozen != nil:
		if b.base == nil || b.base.ID != b.frozen.ID {
			h, err := inode.ReadHeader(ctx, o.next, *b.frozen)
			if err != nil {
				return vdi.WithResult(proto.ErrBaseVDIRead, err)
			}
			b.disk, b.profile = h.Disk(), h.Profile()
		}
		b.frozenProfile = b.profile
		b.frozenProfile.Labels, err = b.profile.Labels.With(b.frozenLabels)
	}
	return err
}

// readBase takes from base what b needs. The new head is never smaller than the old one: the
// requester may have missed a resize. A clone of a draft gets the id that the draft names, and
// the draft's labels.
func (o *Operations) readBase(ctx context.Context, b *builder) error {
	h, err := inode.ReadHeader(ctx, o.next, *b.base)
	switch {
	case err != nil:
		return vdi.WithResult(proto.ErrBaseVDIRead, err)
	case h.Deleted():
		return fmt.Errorf("base VDI %v is being deleted: %w", b.base.ID, proto.ErrBaseVDIRead)
	case b.frozen != nil && b.frozen.ID == b.base.ID, b.order != 0 && b.size == 0:
		b.size = max(b.size, h.Size)
	case b.order != 0 && b.size < h.Size:
		return fmt.Errorf("%w: %q has %d bytes, and its clone cannot have fewer", sheep.ErrInvalid, h.Name, h.Size)
	}
	if h.Name == b.child.Name {
		b.disk, b.profile = h.Disk(), h.Profile()
	} else if draft, ok := h.Draft(); ok {
		b.disk, b.profile.Labels = draft.Disk, h.Labels()
	}
	return nil
}
