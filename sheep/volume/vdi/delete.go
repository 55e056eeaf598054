package vdi

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/base/wait"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/inode"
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
	d := deletion{guard: o.guard, next: o.next, progress: o.progress, vdi: v, plan: t.Index}
	err = d.run(ctx)
	if d.nameless && errors.Is(err, sheep.ErrHalt) {
		err = o.progress.retryWhileHalted(ctx, d.run)
	}
	if v.Reclaiming = errors.Is(err, errUnfinished) || err != nil && d.nameless && o.progress.givenUp() != nil; v.Reclaiming {
		err = nil
	}
	if err != nil {
		err = fmt.Errorf("delete VDI %v of %q: %w", v.ID, p.Name, err)
	}
	if !d.nameless {
		return planResult{}, nil, err
	}
	change := sheep.VDIChange{VDI: deleted(v), Disk: d.disk}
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
	family := descendants(o.dir, rootOf(o.dir, v).ID)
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

// A deletion empties a VDI that its plan has frozen.
type deletion struct {
	guard    *Guard
	next     Next
	progress *progress
	vdi      sheep.VDI
	plan     uint64 // its index in the log
	disk     sheep.DiskID
	family   sheep.FamilyID // whose trash the objects go to, or 0

	background bool   // the plan releases one batch of a large VDI
	from       uint32 // index of the data object at which the batch begins
	quota      int    // objects that the batch may still take

	nameless bool // nobody can find the VDI any more
}

// run clears the name first, so that no client can open a half-deleted VDI. Then it
// releases the objects and clears map and size. It may be repeated. It returns
// errUnfinished if it leaves objects for another plan.
func (d *deletion) run(ctx context.Context) error {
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
		return errUnfinished
	}
	if err := d.empty(ctx, header); err != nil || !marked {
		return err
	}
	return d.clear(ctx, inode.UnusedField, uint32(len(proto.ReclaimMark)))
}

// unname commits the plan and clears the name. It marks the inode of a large VDI first.
func (d *deletion) unname(ctx context.Context, header proto.InodeHeader, large bool) error {
	err := d.progress.commit(ctx)
	if err == nil && large {
		err = write(ctx, d.next, d.vdi, inode.UnusedField, []byte(proto.ReclaimMark))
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
func (d *deletion) unnamed() {
	d.nameless = true
	d.progress.setCommitted(false)
}

// empty releases the objects of a nameless VDI, and clears its map and its size.
func (d *deletion) empty(ctx context.Context, header proto.InodeHeader) (err error) {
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
	return write(ctx, d.next, d.vdi, inode.SizeField, make([]byte, 8))
}

// clear zeroes n bytes of the inode.
func (d *deletion) clear(ctx context.Context, off, n uint32) error {
	err := d.next.Write(ctx, d.inode(), &sheep.Write{Off: off, Zero: n, Durable: true})
	if err != nil {
		return fmt.Errorf("clear inode of VDI %v: %w", d.vdi.ID, err)
	}
	return nil
}

func (d *deletion) inode() sheep.Ref { return d.vdi.Ref(sheep.InodeObject(d.vdi.ID)) }

// releaseSlots releases the objects of the slots [from, to) of page. It marks their
// references, releases the objects, and clears the slots. Each step is durable before
// the next begins.
func (d *deletion) releaseSlots(ctx context.Context, page inode.MapPage, from, to int) error {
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
func (d *deletion) release(ctx context.Context, s drop) error {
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
func (d *deletion) removeVMState(ctx context.Context, size uint64) error {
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

// removeTree releases the objects of a hyper volume. It removes a
// leaf after the leaf's objects, so a resumed plan finds the rest. A damaged leaf stays,
// and its objects leak.
func (d *deletion) removeTree(ctx context.Context) error {
	tree := inode.NewTree(d.next, d.vdi)
	root, err := tree.Root(ctx)
	if err != nil {
		return err
	}
	if err := d.releaseLeaf(ctx, root.Entries); err != nil {
		return err
	}
	end := root.Counter // of the numbers of nodes
	known := make(map[uint32]bool)
	for _, child := range root.Children {
		end = max(end, child.ID.Index()+1)
		known[child.ID.Index()] = true
		entries, err := tree.Leaf(ctx, child.ID)
		if errors.Is(err, inode.ErrDamaged) {
			d.guard.cfg.Log.Warn("a part of the map of a hyper volume cannot be read, its objects leak", "vdi", d.vdi.ID, "err", err)
			continue
		}
		if err == nil {
			err = d.releaseLeaf(ctx, entries)
		}
		if err == nil {
			err = d.next.Remove(ctx, trashed(d.vdi, child.ID, d.family))
		}
		if ignoreMissing(err) != nil {
			return err
		}
	}
	return d.removeStray(ctx, end, known)
}

// removeStray removes the tree nodes below end that a crash left outside the root. It
// stops at a long gap, because clients can write any counter.
func (d *deletion) removeStray(ctx context.Context, end uint32, known map[uint32]bool) error {
	const maxGap = 16
	for i, missing := uint32(0), 0; i < end && missing < maxGap; i++ {
		if known[i] {
			continue
		}
		err := d.next.Remove(ctx, d.vdi.Ref(sheep.BTreeObject(d.vdi.ID, i)))
		switch {
		case errors.Is(err, sheep.ErrNoObject):
			missing++
		case err != nil:
			return err
		default:
			missing = 0
		}
	}
	return nil
}

// releaseEntries releases objects of one leaf. Those that a head owns go straight to the
// trash. After a crash the table may have a snapshot as a head, but that has a successor.
func (d *deletion) releaseEntries(ctx context.Context, entries []proto.BTreeEntry) error {
	head := !d.vdi.Snapshot && len(descendants(d.guard.table, d.vdi.ID)) == 1
	var own, shared inode.Entries
	for i, e := range entries {
		switch {
		case e.VDI == 0, i > 0 && e.Index == entries[i-1].Index:
		case e.VDI == d.vdi.ID && head:
			own = append(own, e)
		default:
			shared = append(shared, e)
		}
	}
	err := wait.Each(own, d.width(), func(e proto.BTreeEntry) error {
		return ignoreMissing(d.next.Remove(ctx, trashed(d.vdi, sheep.DataObject(e.VDI, e.Index), d.family)))
	})
	if err != nil {
		return err
	}
	return d.guard.releaseEntries(ctx, d.vdi, shared, d.width())
}
