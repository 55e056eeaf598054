package vdi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/inode"
)

// executeNew runs planNew.
func (o *Operations) executeNew(ctx context.Context, t Task, p newPlan) (planResult, []Change, error) {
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
func (o *Operations) build(ctx context.Context, t Task, builders ...*builder) (planResult, []Change, error) {
	var involved []sheep.VDIID
	for _, b := range builders {
		involved = append(involved, b.involved()...)
	}
	if err := t.Freeze(ctx, involved...); err != nil {
		return planResult{}, nil, err
	}
	for _, b := range builders {
		if err := o.readParents(ctx, b); err != nil {
			return planResult{}, nil, err
		}
		b.disk = builders[0].disk
	}
	first := builders[0]
	if err := run(ctx, o.progress, builders...); err != nil {
		return planResult{}, o.abandoned(builders), fmt.Errorf("make VDI %v of %q: %w", first.child.ID, first.child.Name, err)
	}
	var changes []Change
	stale := first.stale
	if first.frozen != nil {
		stale = append(stale, *first.frozen)
	}
	for _, b := range builders {
		v := b.child
		v.Snapshot = b.childTag != nil
		changes = append(changes, Change{VDI: v})
	}
	for _, v := range stale {
		v.Snapshot = true
		changes = append(changes, Change{VDI: v})
	}
	copies, _ := first.child.Policy.Wire()
	return planResult{VDI: first.child.ID, Copies: copies, BlockShift: first.child.BlockShift}, changes, nil
}

// abandoned returns the changes after the plan has failed. A plan that was given up leaves its
// nameless inodes behind. They count as deleted VDIs, so that no other VDI gets their numbers.
func (o *Operations) abandoned(builders []*builder) (changes []Change) {
	if o.progress.givenUp() == nil {
		return nil
	}
	for _, b := range builders {
		v := b.child
		v.Name, v.Deleted = "", true
		changes = append(changes, Change{VDI: v})
	}
	return changes
}

// allKnown is GuardConfig.AllKnown within a plan.
func (o *Operations) allKnown(ctx context.Context) error {
	defer o.progress.await(0, "the nodes to list their disks (dog node recovery waiting)")()
	return o.guard.cfg.AllKnown(ctx)
}

// prepare checks p and chooses the base, the head to freeze and the new number. It
// changes nothing.
func (o *Operations) prepare(ctx context.Context, t Task, p newPlan) (builder, error) {
	b := builder{next: o.next, shape: o.guard.shape, retry: t.Retry, index: t.Index, time: p.Time, log: o.cfg.Log}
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
		if b.frozen == nil || base.ID != b.frozen.ID {
			if snapshot, err := s.isSnapshot(ctx, base); err != nil {
				return b, withResult(proto.ErrBaseVDIRead, err)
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
	if b.child, err = o.child(p, b.base); err != nil {
		return b, err
	}
	b.size, b.stale = p.Size, s.stale
	if p.Size > inode.MaxSize(b.child.BlockShift, b.child.Hyper) {
		return b, fmt.Errorf("%w: %d bytes are too many", sheep.ErrInvalid, p.Size)
	}
	return b, nil
}

// child returns the VDI that p creates. A VDI that shares objects with base gets the
// policy and object size of base, whatever NEW_VDI asks for: the client may have missed
// an alter-copy.
func (o *Operations) child(p newPlan, base *sheep.VDI) (sheep.VDI, error) {
	v := sheep.VDI{Name: p.Name, SnapID: o.nextSnapID(p.Name), Parent: p.Base, Hyper: p.StorePolicy == proto.StoreHyper}
	if base != nil {
		v.Policy, v.BlockShift, v.Hyper = cmp.Or(p.policy, base.Policy), base.BlockShift, base.Hyper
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
	var err error
	v.ID, err = o.freeNumber(p.Name)
	return v, err
}

// readParents reads the header of base again, because clients could change it until the
// freeze. The new head is never smaller than the old one: the requester may have missed
// a resize.
//
// It also chooses the id of the disk. A VDI keeps that of the head that it succeeds, or else of
// a base with its name. A clone of a draft gets the id that the draft names.
func (o *Operations) readParents(ctx context.Context, b *builder) error {
	b.disk = sheep.NewDiskID(rand.Uint64())
	if b.base != nil {
		if err := o.readBase(ctx, b); err != nil {
			return err
		}
	}
	if b.frozen == nil || b.base != nil && b.base.ID == b.frozen.ID {
		return nil
	}
	h, err := inode.ReadHeader(ctx, o.next, *b.frozen)
	b.disk = h.Disk()
	return withResult(proto.ErrBaseVDIRead, err)
}

func (o *Operations) readBase(ctx context.Context, b *builder) error {
	h, err := inode.ReadHeader(ctx, o.next, *b.base)
	switch {
	case err != nil:
		return withResult(proto.ErrBaseVDIRead, err)
	case h.Deleted():
		return fmt.Errorf("base VDI %v is being deleted: %w", b.base.ID, proto.ErrBaseVDIRead)
	case b.frozen != nil && b.frozen.ID == b.base.ID:
		b.size = max(b.size, h.Size)
	}
	if h.Name == b.child.Name {
		b.disk = h.Disk()
	} else if draft, ok := h.Draft(); ok {
		b.disk = draft.Disk
	}
	return nil
}
