package vdi

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/inode"
)

// A builder creates the inode of a new VDI, with a copy of the map of base if there is
// one. The package comment lists its stages.
type builder struct {
	next     Next
	log      *slog.Logger
	shape    inode.Shape // of a hyper volume
	retry    bool        // the plan may have been run in part
	index    uint64      // of the plan
	time     uint64      // of the plan, as inodes have it
	child    sheep.VDI
	disk     sheep.DiskID  // of child
	profile  proto.Profile // of child
	marks    []byte        // of child, see order.Create
	size     uint64
	base     *sheep.VDI  // shares its objects with child, or nil
	frozen   *sheep.VDI  // becomes a snapshot, or nil
	tag      *string     // for frozen; nil keeps its tag
	childTag *string     // the tag of child if it is a snapshot from the start, else nil
	at       stage       // how far child has come
	stale    []sheep.VDI // snapshots that the table has as heads
	used     []uint32    // first slots of the pages that copyMap found in use, if it ran
	counted  bool        // copyMap has copied a count other than 0

	frozenProfile proto.Profile

	// An order sets these.
	order        uint64       // the digest of one that creates a volume
	labels       sheep.Labels // child gets these too
	frozenLabels sheep.Labels // frozen gets these too
}

// A stage says how far the inode of a child has come.
type stage uint32

// Inodes store these numbers: never renumber.
const (
	nothing stage = 0
	images  stage = 1 // being made, with base's references
	counts  stage = 2 // base's counts are being raised
	zero    stage = 3 // child's counts are being cleared
	named   stage = 4
)

// The stage of a nameless inode lies where its unused bytes begin:
//
//	offset  size  field
//	     0     4  magic
//	     4     4  stage
//	     8     8  index of the plan
//
// To C Sheepdog such an inode is that of a deleted VDI.
const stageMagic = 0x42676853 // "ShgB"

// involved returns the VDIs that the plan must freeze. That includes base, whose counts
// change.
func (b *builder) involved() []sheep.VDIID {
	ids := []sheep.VDIID{b.child.ID}
	if b.frozen != nil {
		ids = append(ids, b.frozen.ID)
	}
	if b.base != nil && (b.frozen == nil || b.frozen.ID != b.base.ID) {
		ids = append(ids, b.base.ID)
	}
	return ids
}

// run takes builders through their remaining stages, then freezes the heads that they
// succeed.
//
// No inode gets its name before all have their references. A failure up to that point is
// undone. Then the plan commits, and later steps wait for nodes: an inode with a name that the
// log does not know would be a second head after a restart.
func run(ctx context.Context, p *progress, builders ...*builder) error {
	for i, b := range builders {
		if err := b.begin(ctx); err != nil {
			for _, begun := range slices.Backward(builders[:i]) { // two may count in one base
				begun.undo(ctx)
			}
			return err
		}
	}
	if err := p.commit(ctx); err != nil {
		return err
	}
	for _, b := range builders {
		if b.at < named {
			if err := p.retryWhileHalted(ctx, b.finish); err != nil {
				return withResult(proto.ErrVDIWrite, err)
			}
		}
	}
	for _, b := range builders {
		if err := p.retryWhileHalted(ctx, b.freeze); err != nil {
			return err
		}
	}
	return nil
}

// begin creates the inode without its name. It undoes its work if it fails.
func (b *builder) begin(ctx context.Context) (err error) {
	if b.retry { // a first execution skips the read, which could wait for an absent node
		if b.at, err = b.stage(ctx); err != nil {
			return withResult(proto.ErrVDIWrite, err)
		}
	}
	if b.at < zero {
		if err := b.share(ctx, b.at); err != nil {
			b.undo(ctx)
			return err
		}
		b.at = zero
	}
	return nil
}

// freeze makes the head that child succeeds a snapshot, if there is one.
func (b *builder) freeze(ctx context.Context) error {
	if b.frozen == nil {
		return nil
	}
	if b.frozenLabels != "" {
		if err := write(ctx, b.next, *b.frozen, proto.ProfileOffset, b.frozenProfile.Append(nil)); err != nil {
			return withResult(proto.ErrVDIWrite, err)
		}
	}
	if b.tag != nil {
		label := proto.Label(*b.tag)
		if err := write(ctx, b.next, *b.frozen, inode.TagField, label[:]); err != nil {
			return withResult(proto.ErrVDIWrite, err)
		}
	}
	err := write(ctx, b.next, *b.frozen, inode.SnapTimeField, binary.LittleEndian.AppendUint64(nil, b.time))
	return withResult(proto.ErrVDIWrite, err)
}

// stage returns how far an earlier execution of this plan has come.
func (b *builder) stage(ctx context.Context) (stage, error) {
	h, err := inode.ReadHeader(ctx, b.next, b.child)
	switch {
	case errors.Is(err, sheep.ErrNoObject):
		return nothing, nil
	case err != nil:
		return nothing, err
	case h.Name == b.child.Name && h.CreateTime == b.time && h.VDI == b.child.ID && h.Parent == b.child.Parent:
		b.disk, b.profile = h.Disk(), h.Profile() // that execution drew the id, and may have labelled frozen since
		return named, nil
	}
	at, ok := stageOf(h.Unused[:], b.index)
	if h.Name != "" || !ok {
		return nothing, nil
	}
	return at, nil
}

// stageOf decodes the stage from the unused bytes of an inode. ok is false unless the
// plan with this index has written it.
func stageOf(record []byte, index uint64) (at stage, ok bool) {
	le := binary.LittleEndian
	return stage(le.Uint32(record[4:])), le.Uint32(record) == stageMagic && le.Uint64(record[8:]) == index
}

func (b *builder) record(s stage) []byte {
	le := binary.LittleEndian
	r := le.AppendUint32(nil, stageMagic)
	r = le.AppendUint32(r, uint32(s))
	return le.AppendUint64(r, b.index)
}

// share makes the inode and raises the counts of base.
func (b *builder) share(ctx context.Context, at stage) error {
	if at < counts {
		nameless := b.header()
		nameless.Name, nameless.CreateTime = "", 0
		copy(nameless.Unused[:], b.record(images))
		if err := createInode(ctx, b.next, b.child, nameless); err != nil {
			return withResult(proto.ErrVDIWrite, err)
		}
		if b.base == nil {
			return nil
		}
		if err := b.copyMap(ctx); err != nil {
			return err
		}
		if err := write(ctx, b.next, b.child, inode.UnusedField, b.record(counts)); err != nil {
			return withResult(proto.ErrVDIWrite, err)
		}
	}
	if err := b.countInBase(ctx, 1); err != nil {
		return err
	}
	return withResult(proto.ErrVDIWrite, write(ctx, b.next, b.child, inode.UnusedField, b.record(zero)))
}

// copyMap copies the slots of base that are in use. A reference of the copy has
// the next generation and, for now, the count of the original.
func (b *builder) copyMap(ctx context.Context) error {
	if b.child.Hyper {
		return withResult(proto.ErrVDIWrite, inode.CopyTree(ctx, b.next, *b.base, b.child, b.shape))
	}
	buf := make([]byte, inode.PageSlots*proto.GRefSize)
	base := (*b.base).Ref(sheep.InodeObject(b.base.ID))
	err := inode.ReadMap(ctx, b.next, *b.base, 0, proto.MaxMapEntries, func(page inode.MapPage) error {
		grefs := buf[:page.Len()*proto.GRefSize]
		if err := b.next.Read(ctx, base, grefs, grefOffset(page.First)); err != nil {
			return withResult(proto.ErrBaseVDIRead, err)
		}
		b.used = append(b.used, page.First)
		for i := range page.Len() {
			r := gref{}
			if page.Owner(i) != 0 {
				r = grefAt(grefs, i)
				r.generation++
				b.counted = b.counted || r.count != 0
			}
			putGref(grefs, i, r)
		}
		if err := writeRuns(ctx, b.next, b.child, inode.SlotOffset(page.First), page.Slots); err != nil {
			return withResult(proto.ErrVDIWrite, err)
		}
		return withResult(proto.ErrVDIWrite, writeRuns(ctx, b.next, b.child, grefOffset(page.First), grefs))
	})
	return withResult(proto.ErrBaseVDIRead, err)
}

// countInBase sets each count of base to its saved value in child, plus n. The values
// are absolute, so the step may be repeated.
func (b *builder) countInBase(ctx context.Context, n uint32) error {
	return b.eachReference(ctx, func(first uint32, grefs []byte) error {
		return runs(grefs, func(from, to int) error {
			part := grefs[from:to]
			for i := range len(part) / proto.GRefSize {
				if r := grefAt(part, i); r != (gref{}) {
					putGref(part, i, gref{generation: r.generation - 1, count: r.count + n})
				}
			}
			err := write(ctx, b.next, *b.base, grefOffset(first)+uint32(from), part)
			return withResult(proto.ErrBaseVDIWrite, err)
		})
	})
}

// eachReference calls fn with the references of child, page by page. The reference of a
// used slot is never zero, because its generation is at least 1. A hyper volume has none.
func (b *builder) eachReference(ctx context.Context, fn func(first uint32, grefs []byte) error) error {
	if b.child.Hyper {
		return nil
	}
	buf := make([]byte, inode.PageSlots*proto.GRefSize)
	child := b.child.Ref(sheep.InodeObject(b.child.ID))
	page := func(first uint32) error {
		if err := b.next.Read(ctx, child, buf, grefOffset(first)); err != nil {
			return withResult(proto.ErrVDIWrite, err)
		}
		return fn(first, buf)
	}
	if b.used != nil {
		for _, first := range b.used {
			if err := page(first); err != nil {
				return err
			}
		}
		return nil
	}
	return inode.ReadMap(ctx, b.next, b.child, 0, proto.MaxMapEntries, func(p inode.MapPage) error { return page(p.First) })
}

// finish clears the counts of child, because no VDI has copied its map yet. Then it
// writes the header, which makes the name visible.
func (b *builder) finish(ctx context.Context) error {
	if b.base != nil && (b.counted || b.retry) {
		err := b.eachReference(ctx, func(first uint32, grefs []byte) error {
			counted := false
			for i := range len(grefs) / proto.GRefSize {
				r := grefAt(grefs, i)
				counted = counted || r.count != 0
				putGref(grefs, i, gref{generation: r.generation})
			}
			if !counted {
				return nil
			}
			return writeRuns(ctx, b.next, b.child, grefOffset(first), grefs)
		})
		if err != nil {
			return err
		}
	}
	header := b.header()
	if b.child.Hyper && b.base != nil {
		stored, err := inode.ReadHeader(ctx, b.next, b.child)
		if err != nil {
			return err
		}
		header.BTreeCounter = stored.BTreeCounter
	}
	return write(ctx, b.next, b.child, inode.NameField, header.Append(nil))
}

// header returns the header of the child.
func (b *builder) header() proto.InodeHeader {
	copies, policy := b.child.Policy.Wire()
	store := uint8(proto.StorePlain)
	if b.child.Hyper {
		store = proto.StoreHyper
	}
	h := proto.InodeHeader{
		Name:        b.child.Name,
		CreateTime:  b.time,
		Size:        b.size,
		CopyPolicy:  policy,
		StorePolicy: store,
		Copies:      copies,
		BlockShift:  b.child.BlockShift,
		SnapID:      b.child.SnapID,
		VDI:         b.child.ID,
		Parent:      b.child.Parent,
	}
	h.SetDisk(b.disk)
	h.SetMarks(b.marks)
	h.SetProfile(b.profile)
	if b.childTag != nil {
		h.Tag, h.SnapTime = *b.childTag, b.time
	}
	return h
}

// undo reverses share. Another node can resume the plan after each of its steps. If undo
// fails, a nameless inode stays, and the counts of base may be one too high: a leak,
// never a loss.
func (b *builder) undo(ctx context.Context) {
	if ctx.Err() != nil {
		return // the next executor goes on, or the plan was given up
	}
	at, err := b.stage(ctx)
	if err == nil && at == zero && b.base != nil {
		err, at = write(ctx, b.next, b.child, inode.UnusedField, b.record(counts)), counts
	}
	if err == nil && at == counts {
		err = b.countInBase(ctx, 0)
	}
	if err == nil && b.child.Hyper && b.base != nil {
		err = b.removeLeaves(ctx)
	}
	if err == nil {
		err = ignoreMissing(b.next.Remove(ctx, b.child.Ref(sheep.InodeObject(b.child.ID))))
	}
	if err != nil {
		b.log.Warn("a VDI that could not be made left its inode behind", "vdi", b.child.ID, "err", err)
	}
}

// removeLeaves removes the copy of the tree of base. It sets the stage back first, so that
// a resumed plan copies the tree again.
func (b *builder) removeLeaves(ctx context.Context) error {
	err := write(ctx, b.next, b.child, inode.UnusedField, b.record(images))
	for i := uint32(0); err == nil; i++ {
		err = b.next.Remove(ctx, b.child.Ref(sheep.BTreeObject(b.child.ID, i)))
	}
	return ignoreMissing(err)
}

// createInode creates the inode of v with an empty map.
func createInode(ctx context.Context, to sheep.Objects, v sheep.VDI, h proto.InodeHeader) error {
	w := sheep.Write{Data: h.Append(nil), Create: true, Durable: true}
	if v.Hyper {
		w.Data = proto.BTreeNode{Depth: proto.BTreeLeafDepth}.Append(w.Data)
	}
	return to.Write(ctx, v.Ref(sheep.InodeObject(v.ID)), &w)
}

// write writes p into the inode of v, durably.
func write(ctx context.Context, to sheep.Objects, v sheep.VDI, off uint32, p []byte) error {
	err := to.Write(ctx, v.Ref(sheep.InodeObject(v.ID)), &sheep.Write{Off: off, Data: p, Durable: true})
	if err != nil {
		return fmt.Errorf("write inode of VDI %v: %w", v.ID, err)
	}
	return nil
}

// writeRuns writes the parts of p that are not zero, so that the inode stays sparse.
func writeRuns(ctx context.Context, to sheep.Objects, v sheep.VDI, off uint32, p []byte) error {
	return runs(p, func(from, end int) error { return write(ctx, to, v, off+uint32(from), p[from:end]) })
}
