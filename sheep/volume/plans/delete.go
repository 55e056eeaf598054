package plans

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/volume/vdi"
)

// executeDelete runs planDelete. Once the name is gone the deletion cannot be undone.
// The table then records it even if a later step fails. Reclaim releases the objects that
// the plan cannot wait for.
func (o *Operations) executeDelete(ctx context.Context, t Task, p deletePlan) (planResult, []sheep.VDIChange, error) {
	v, err := o.toDelete(ctx, t, p)
	if err != nil {
		return planResult{}, nil, err
	}
	if err := t.Freeze(ctx, v.ID); err != nil {
		return planResult{}, nil, err
	}
	d := o.guard.Deletion(v, t.Index, o.progress)
	err = d.Run(ctx)
	if d.Nameless() && errors.Is(err, sheep.ErrHalt) {
		err = o.progress.retryWhileHalted(ctx, d.Run)
	}
	if v.Reclaiming = errors.Is(err, vdi.ErrUnfinished) || err != nil && d.Nameless() && o.progress.givenUp() != nil; v.Reclaiming {
		err = nil
	}
	if err != nil {
		err = fmt.Errorf("delete VDI %v of %q: %w", v.ID, p.Name, err)
	}
	if !d.Nameless() {
		return planResult{}, nil, err
	}
	change := sheep.VDIChange{VDI: deleted(v), Disk: d.Disk()}
	if err != nil {
		return planResult{}, []sheep.VDIChange{change}, err // its remaining objects leak
	}
	return o.endDeletion(ctx, change)
}

// deleted returns the entry that the table keeps of v after its deletion.
func deleted(v sheep.VDI) sheep.VDI {
	v.Name, v.Labels, v.Deleted = "", "", true
	return v
}

// endDeletion returns the outcome of a plan that has deleted or emptied a VDI.
func (o *Operations) endDeletion(ctx context.Context, change sheep.VDIChange) (planResult, []sheep.VDIChange, error) {
	v, changes := change.VDI, []sheep.VDIChange{change}
	if !v.Reclaiming && o.dir.Defaults().Recycle && o.allKnown(ctx) == nil {
		recycled, err := o.recycle(ctx, v)
		if err != nil {
			return planResult{}, changes, err
		}
		changes = append(changes, recycled...)
	}
	return planResult{VDI: v.ID}, changes, nil
}

// toDelete returns the VDI that p names. A resumed plan takes the VDI that it has
// frozen: that one may have lost its name, and the query would find another.
func (o *Operations) toDelete(ctx context.Context, t Task, p deletePlan) (sheep.VDI, error) {
	if len(t.Frozen) > 0 {
		v, ok := o.dir.VDI(t.Frozen[0])
		if !ok {
			return v, fmt.Errorf("VDI %v of %q: %w", t.Frozen[0], p.Name, sheep.ErrNoVDI)
		}
		return v, nil
	}
	s := search{o: o, query: p.query, missing: true}
	v, err := s.run(ctx)
	if err != nil {
		return v, err
	}
	return v, o.checkLock(v, p.Requester)
}

// checkLock refuses to delete a VDI that another gateway has locked. The requester's own
// lock is no obstacle, because QEMU locks a snapshot before it deletes it.
func (o *Operations) checkLock(v sheep.VDI, requester string) error {
	foreign := func(n sheep.Node) bool { return n.Addr.String() != requester }
	lock := o.dir.LockOf(v.ID)
	switch lock.State {
	case sheep.Exclusive:
		if !foreign(lock.Owner) {
			return nil
		}
	case sheep.Shared:
		if !slices.ContainsFunc(lock.Participants, func(p sheep.Participant) bool { return foreign(p.Node) }) {
			return nil
		}
	default:
		return nil
	}
	return fmt.Errorf("VDI %v of %q: %w", v.ID, v.Name, sheep.ErrVDILocked)
}

// recycle returns the further changes after the deletion of v in a cluster that reuses numbers.
// If v was the last of its family, it removes all inodes of the family.
func (o *Operations) recycle(ctx context.Context, v sheep.VDI) ([]sheep.VDIChange, error) {
	family := vdi.Family(o.dir, v)
	if slices.ContainsFunc(family, func(m sheep.VDI) bool { return (!m.Deleted || m.Reclaiming) && m.ID != v.ID }) {
		return nil, nil
	}
	var changes []sheep.VDIChange
	for _, m := range family {
		if err := ignoreMissing(o.next.Remove(ctx, m.Ref(sheep.InodeObject(m.ID)))); err != nil {
			return nil, err
		}
		changes = append(changes, sheep.VDIChange{VDI: deleted(m), Drop: true})
	}
	return changes, nil
}

// Reclaim releases the objects of a VDI that is Reclaiming, and returns when all are gone.
// After each batch it pauses for as long as the batch took. Any node may call it, also
// after an error or beside another call.
func (o *Operations) Reclaim(ctx context.Context, id sheep.VDIID) error {
	for plan := (reclaimPlan{VDI: id}); ; {
		began := time.Now()
		result, err := o.plan(ctx, sheep.Scope{VDI: id}, planReclaim, plan.encode())
		if err != nil {
			return err
		}
		m, err := decodeResult(result)
		if err != nil || m.Attr == 0 {
			return err
		}
		plan.From = m.Attr
		select {
		case <-time.After(min(time.Since(began), time.Second)):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// executeReclaim runs planReclaim.
func (o *Operations) executeReclaim(ctx context.Context, t Task, p reclaimPlan) (planResult, []sheep.VDIChange, error) {
	v, _ := o.dir.VDI(p.VDI)
	if !v.Deleted || !v.Reclaiming && !t.Retry { // a resumed plan may have cleared the mark
		return planResult{}, nil, nil
	}
	if err := t.Freeze(ctx, v.ID); err != nil {
		return planResult{}, nil, err
	}
	d := o.guard.DeletionBatch(v, p.From, o.progress)
	switch err := d.Run(ctx); {
	case errors.Is(err, vdi.ErrUnfinished):
		return planResult{VDI: v.ID, Attr: d.Next()}, nil, nil
	case err != nil:
		return planResult{}, nil, fmt.Errorf("release the objects of VDI %v: %w", v.ID, err)
	}
	v.Reclaiming = false
	return o.endDeletion(ctx, sheep.VDIChange{VDI: v})
}

// reclaimPlan is the payload of planReclaim.
//
//	u8 version · u32 VDI, index of the first data object of the batch
type reclaimPlan struct {
	VDI  sheep.VDIID
	From uint32
}

func (p reclaimPlan) encode() []byte {
	le := binary.LittleEndian
	return le.AppendUint32(le.AppendUint32([]byte{planVersion}, uint32(p.VDI)), p.From)
}

func decodeReclaimPlan(b []byte) (reclaimPlan, error) {
	d := newDecoder(b)
	p := reclaimPlan{VDI: sheep.VDIID(d.U32()), From: d.U32()}
	return p, d.end("reclaim VDI")
}
