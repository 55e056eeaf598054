package vdi

import (
	"context"
	"errors"
	"fmt"

	"sheepdog/sheep"
	"sheepdog/sheep/base/wait"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/inode"
)

// A Plan is the cluster operation that a Deletion is a part of.
type Plan interface {
	// Commit precedes the first write after which the plan must be finished.
	Commit(ctx context.Context) error

	// Uncommit says that the plan may be given up again.
	Uncommit()
}

// A Deletion empties a VDI that its plan has frozen.
type Deletion struct {
	guard    *Guard
	next     Next
	progress Plan
	vdi      sheep.VDI
	plan     uint64 // its index in the log
	disk     sheep.DiskID
	family   sheep.FamilyID // whose trash the objects go to, or 0

	background bool   // the plan releases one batch of a large VDI
	from       uint32 // index of the data object at which the batch begins
	quota      int    // objects that the batch may still take

	nameless bool // nobody can find the VDI any more
}

// Deletion returns the deletion of v by the plan with the index.
func (g *Guard) Deletion(v sheep.VDI, index uint64, p Plan) *Deletion {
	return &Deletion{guard: g, next: g.next, progress: p, vdi: v, plan: index}
}

// Nameless reports whether the VDI has lost its name. That holds even if Run has failed later.
func (d *Deletion) Nameless() bool { return d.nameless }

// Disk returns the id of the volume, once Run has read it.
func (d *Deletion) Disk() sheep.DiskID { return d.disk }

// Run clears the name first, so that no client can open a half-deleted VDI. Then it
// releases the objects and clears map and size. It may be repeated. It returns
// ErrUnfinished if it leaves objects for another plan.
func (d *Deletion) Run(ctx context.Context) error {
	header, err := inode.ReadHeader(ctx, d.next, d.vdi)
	if errors.Is(err, sheep.ErrNoObject) {
		d.unnamed()
		return nil // nothing is left but the entry of the table
	}
	if err != nil {
		return err
	}
	d.disk, d.family = header.Disk(), d.guard.familyOf(ctx, d.next, d.vdi)
	marked := header.Reclaiming()
	if !header.Deleted() {
		if d.background {
			return fmt.Errorf("%w: its inode has a name", sheep.ErrInvalid)
		}
		marked = d.countObjects(ctx, header.Size) > maxAtOnce
		if err := d.unname(ctx, header, marked); err != nil {
			return err
		}
	}
	d.unnamed()
	if marked && !d.background {
		return ErrUnfinished
	}
	if err := d.empty(ctx, header); err != nil || !marked {
		return err
	}
	return d.clear(ctx, inode.UnusedField, uint32(len(proto.ReclaimMark)))
}

// unname commits the plan and clears the name. It marks the inode of a large VDI first.
func (d *Deletion) unname(ctx context.Context, header proto.InodeHeader, large bool) error {
	err := d.progress.Commit(ctx)
	if err == nil && large {
		err = inode.Write(ctx, d.next, d.vdi, inode.UnusedField, []byte(proto.ReclaimMark))
	}
	if err == nil {
		err = d.keep(ctx, header)
	}
	if err != nil {
		return err
	}
	return d.clear(ctx, inode.NameField, proto.LabelSize)
}

// unnamed records that the name is gone. The plan may give up again, because it can leave the
// objects to Reclaim.
func (d *Deletion) unnamed() {
	d.nameless = true
	d.progress.Uncommit()
}

// empty releases the objects of a nameless VDI, and clears its map and its size.
func (d *Deletion) empty(ctx context.Context, header proto.InodeHeader) (err error) {
	if d.vdi.Hyper {
		if err = d.removeTree(ctx); errors.Is(err, inode.ErrDamaged) {
			d.guard.cfg.Log.Warn("the map of a hyper volume cannot be read, its objects leak", "vdi", d.vdi.ID, "err", err)
			err = nil
		}
	} else {
		err = inode.ReadMap(ctx, d.next, d.vdi, d.from, proto.MaxMapEntries, func(page inode.MapPage) error { return d.releasePage(ctx, page) })
	}
	if err != nil {
		return err
	}
	if err := d.removeVMState(ctx, header.VMStateSize); err != nil {
		return err
	}
	if err := d.clear(ctx, proto.MapOffset, sheep.InodeSize-proto.MapOffset); err != nil {
		return err
	}
	return inode.Write(ctx, d.next, d.vdi, inode.SizeField, make([]byte, 8))
}

// clear zeroes n bytes of the inode.
func (d *Deletion) clear(ctx context.Context, off, n uint32) error {
	err := d.next.Write(ctx, d.inode(), &sheep.Write{Off: off, Zero: n, Durable: true})
	if err != nil {
		return fmt.Errorf("clear inode of VDI %v: %w", d.vdi.ID, err)
	}
	return nil
}

func (d *Deletion) inode() sheep.Ref { return d.vdi.Ref(sheep.InodeObject(d.vdi.ID)) }

// releaseSlots releases the objects of the slots [from, to) of page. It marks their
// references, releases the objects, and clears the slots. Each step is durable before
// the next begins.
func (d *Deletion) releaseSlots(ctx context.Context, page inode.MapPage, from, to int) error {
	slots := page.Slots[from*proto.MapEntrySize : to*proto.MapEntrySize]
	if inode.IsZero(slots) {
		return nil
	}
	first := page.First + uint32(from)
	grefs := make([]byte, (to-from)*proto.GRefSize)
	if err := d.next.Read(ctx, d.inode(), grefs, grefOffset(first)); err != nil {
		return err
	}
	var drops []drop
	for i := range to - from {
		owner := page.Owner(from + i)
		if owner == 0 {
			continue
		}
		r := grefAt(grefs, i)
		drops = append(drops, drop{owner: owner, index: first + uint32(i), ref: r})
		putGref(grefs, i, gref{generation: r.generation | released, count: r.count})
	}
	if err := writeRuns(ctx, d.next, d.vdi, grefOffset(first), grefs); err != nil {
		return err
	}
	if err := wait.Each(drops, d.width(), func(s drop) error { return d.release(ctx, s) }); err != nil {
		return err
	}
	clear(grefs)
	if err := d.clear(ctx, inode.SlotOffset(first), uint32(len(slots))); err != nil {
		return err
	}
	return d.clear(ctx, grefOffset(first), uint32(len(grefs)))
}

// release drops one reference. An object that was never shared has no ledger, and goes
// straight to the trash.
func (d *Deletion) release(ctx context.Context, s drop) error {
	if _, ok := d.guard.table.VDI(s.owner); !ok {
		return nil // there is no telling what the slot means
	}
	if s.unshared(d.vdi) || s.owner == d.vdi.ID && !d.vdi.Snapshot && s.ref == (gref{generation: released}) {
		return ignoreMissing(d.next.Remove(ctx, trashed(d.vdi, s.id(), d.family)))
	}
	return ignoreMissing(d.guard.release(ctx, s))
}

// removeVMState removes the objects of a saved VM state. size is only a hint: an
// unfinished savevm leaves more objects, and a client may write a size without any.
func (d *Deletion) removeVMState(ctx context.Context, size uint64) error {
	const maxGap = 16 << 10
	known := min(size>>d.vdi.BlockShift+1, maxVMStatePart)
	missing := uint64(0)
	for i := uint64(0); i < maxVMStatePart && missing < maxGap; i++ {
		err := d.next.Remove(ctx, d.vdi.Ref(sheep.VMStateObject(d.vdi.ID, uint32(i))))
		switch {
		case err == nil:
			missing = 0
		case ignoreMissing(err) != nil:
			return err
		case i >= known:
			return nil
		default:
			missing++
		}
	}
	return nil
}
