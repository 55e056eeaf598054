package plans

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
	"sheepdog/sheep/volume/vdi"
)

// A builder creates the inode of a new VDI, with a copy of the map of base if there is
// one. The package comment lists its stages.
type builder struct {
	next     vdi.Next
	log      *slog.Logger
	retry    bool   // the plan may have been run in part
	index    uint64 // of the plan
	time     uint64 // of the plan, as inodes have it
	child    sheep.VDI
	disk     sheep.DiskID  // of child
	profile  proto.Profile // of child
	marks    []byte        // of child, see order.Create
	size     uint64
	base     *sheep.VDI   // shares its objects with child, or nil
	frozen   *sheep.VDI   // becomes a snapshot, or nil
	tag      *string      // for frozen; nil keeps its tag
	childTag *string      // the tag of child if it is a snapshot from the start, else nil
	at       stage        // how far child has come
	stale    []sheep.VDI  // snapshots that the table has as heads
	mapCopy  *vdi.MapCopy // from base to child, if there is a base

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
	if err := p.Commit(ctx); err != nil {
		return err
	}
	return complete(ctx, p, builders)
}

// errInodeLost says that a forced recovery has given up all copies of an inode of a committed plan.
var errInodeLost = fmt.Errorf("%w: the cluster has lost an inode", proto.ErrVDIWrite)

// complete makes the writes that follow the commit. It goes on without an inode that is lost, and
// then returns errInodeLost. Each volume keeps the head that is left, be it the old or the new one.
func complete(ctx context.Context, p *progress, builders []*builder) (lost error) {
	for _, b := range builders {
		if b.at == named {
			continue
		}
		switch err := p.insist(ctx, b.finish); {
		case errors.Is(err, sheep.ErrNoObject):
			lost = errInodeLost
		case err != nil:
			return vdi.WithResult(proto.ErrVDIWrite, err)
		default:
			b.at = named
		}
	}
	for _, b := range builders {
		if b.at != named {
			continue
		}
		switch err := p.insist(ctx, b.freeze); {
		case errors.Is(err, sheep.ErrNoObject):
			lost = errInodeLost
		case err != nil:
			return err
		}
	}
	return lost
}

// begin creates the inode without its name. It undoes its work if it fails.
func (b *builder) begin(ctx context.Context) (err error) {
	if b.retry { // a first execution skips the read, which could wait for an absent node
		if b.at, err = b.stage(ctx); err != nil {
			return vdi.WithResult(proto.ErrVDIWrite, err)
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
		if err := inode.Write(ctx, b.next, *b.frozen, proto.ProfileOffset, b.frozenProfile.Append(nil)); err != nil {
			return vdi.WithResult(proto.ErrVDIWrite, err)
		}
	}
	if b.tag != nil {
		label := proto.Label(*b.tag)
		if err := inode.Write(ctx, b.next, *b.frozen, inode.TagField, label[:]); err != nil {
			return vdi.WithResult(proto.ErrVDIWrite, err)
		}
	}
	err := inode.Write(ctx, b.next, *b.frozen, inode.SnapTimeField, binary.LittleEndian.AppendUint64(nil, b.time))
	return vdi.WithResult(proto.ErrVDIWrite, err)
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
			return vdi.WithResult(proto.ErrVDIWrite, err)
		}
		if b.base == nil {
			return nil
		}
		if err := b.mapCopy.Copy(ctx); err != nil {
			return err
		}
		if err := inode.Write(ctx, b.next, b.child, inode.UnusedField, b.record(counts)); err != nil {
			return vdi.WithResult(proto.ErrVDIWrite, err)
		}
	}
	if err := b.mapCopy.CountInBase(ctx, 1); err != nil {
		return err
	}
	return vdi.WithResult(proto.ErrVDIWrite, inode.Write(ctx, b.next, b.child, inode.UnusedField, b.record(zero)))
}

// finish clears the counts of child, because no VDI has copied its map yet. Then it
// writes the header, which makes the name visible.
func (b *builder) finish(ctx context.Context) error {
	if b.base != nil {
		if err := b.mapCopy.ClearCounts(ctx); err != nil {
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
	return inode.Write(ctx, b.next, b.child, inode.NameField, header.Append(nil))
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
	h.SetClass(b.child.Policy.Class)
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
		err, at = inode.Write(ctx, b.next, b.child, inode.UnusedField, b.record(counts)), counts
	}
	if err == nil && at == counts {
		err = b.mapCopy.CountInBase(ctx, 0)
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
	err := inode.Write(ctx, b.next, b.child, inode.UnusedField, b.record(images))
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
