package plans

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/order"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/inode"
)

// Labels are a part of the inode, and so last as long as the volume does. The table of VDIs has
// a copy, as it has of the name, so a search reads no inode.

// Do carries an order out, and returns the VDI that order.Answer describes. The order must have
// passed its Check. If ctx ends first, the plan may still run.
func (o *Operations) Do(ctx context.Context, ord order.Order) (sheep.VDI, error) {
	for _, name := range ord.Names() {
		if err := o.pushCachedWrites(ctx, name); err != nil {
			return sheep.VDI{}, err
		}
	}
	p := orderPlan{Order: ord, Time: proto.WireTime(o.cfg.Now())}
	result, err := o.plan(ctx, sheep.ScopeOf(ord.Names()...), p.kind(), p.encode())
	if err != nil {
		return sheep.VDI{}, err
	}
	v, err := o.resultVDI(result)
	if c := ord.Create; err == nil && c != nil && c.From.Name != "" && !c.From.IsSnapshot() {
		o.deleteCloneBase(ctx, c.From.Name, v)
	}
	return v, err
}

// cloneTag returns the tag of the snapshot that the clone of a volume stems from.
func cloneTag(clone sheep.VDIID) string { return fmt.Sprint("clone.", clone) }

// deleteCloneBase deletes the snapshot of source that was taken for the clone. The clone is
// complete without that, and a repetition of the order tries again.
func (o *Operations) deleteCloneBase(ctx context.Context, source string, clone sheep.VDI) {
	_, err := o.Delete(ctx, source, cloneTag(clone.ID), 0)
	if err != nil && !sheep.IsAny(err, sheep.ErrNoVDI, sheep.ErrNoTag) {
		o.cfg.Log.Warn("the snapshot that was taken for a clone stays: dog vdi delete -s removes it", "name", source, "tag", cloneTag(clone.ID), "err", err)
	}
}

// orderPlan is the payload of planCreate, planGroup, planLabel and planRename.
//
//	u8 version · u64 time · the order as JSON
type orderPlan struct {
	order.Order
	Time uint64 // as inodes have it; also tells this plan from others
}

func (p orderPlan) kind() uint8 {
	switch {
	case p.Create != nil:
		return planCreate
	case p.Snapshot != nil:
		return planGroup
	case p.Label != nil:
		return planLabel
	}
	return planRename
}

func (p orderPlan) encode() []byte {
	return p.Append(binary.LittleEndian.AppendUint64([]byte{planVersion}, p.Time))
}

func (o *Operations) executeOrder(ctx context.Context, t Task) (planResult, []sheep.VDIChange, error) {
	if len(t.Payload) < 9 || t.Payload[0] != planVersion {
		return planResult{}, nil, fmt.Errorf("%w: payload of an order", sheep.ErrInvalid)
	}
	p, err := order.Decode(t.Payload[9:])
	time := binary.LittleEndian.Uint64(t.Payload[1:])
	if err == nil && (p.Create != nil || p.Snapshot != nil) {
		o, err = o.rewind(ctx, t, time, p.Names()...)
	}
	switch {
	case err != nil:
		return planResult{}, nil, err
	case p.Create != nil:
		return o.executeCreate(ctx, t, p.Create, time)
	case p.Snapshot != nil:
		return o.executeGroup(ctx, t, p.Snapshot, time)
	case p.Label != nil:
		return o.executeLabel(ctx, t, p.Label)
	}
	return o.executeRename(ctx, t, p.Rename, time)
}

// executeCreate runs planCreate. Only a snapshot can share its objects, so the clone of a volume
// takes one in the same plan.
func (o *Operations) executeCreate(ctx context.Context, t Task, c *order.Create, time uint64) (planResult, []sheep.VDIChange, error) {
	p := newPlan{Name: c.Name, Size: c.Size, BlockShift: c.BlockShift, Time: time, policy: c.Policy}
	if p.Copies, p.CopyPolicy = c.Policy.Wire(); c.Hyper {
		p.StorePolicy = proto.StoreHyper
	}
	if c.Class != "" {
		p.class = &c.Class
	}
	if err := p.check(); err != nil {
		return planResult{}, nil, err
	}
	var source proto.InodeHeader
	if c.From.Name != "" {
		v, h, err := o.findHeader(ctx, query(c.From), time)
		if err != nil {
			return planResult{}, nil, err
		}
		source, p.Base, p.freezesBase = h, v.ID, !c.From.IsSnapshot()
	}
	digest := digestOf(c, &source)
	if v, err := o.createdBy(ctx, c.Name, digest, time); !errors.Is(err, sheep.ErrNoVDI) {
		return planResult{VDI: v.ID}, nil, err
	}
	b, err := o.prepare(ctx, t, p)
	if err != nil {
		return planResult{}, nil, err
	}
	b.order, b.labels, b.marks = digest, c.Labels, c.Marks
	if !p.freezesBase {
		return o.build(ctx, t, &b)
	}
	head, err := o.prepare(ctx, t, snapshotPlan{Name: c.From.Name, Tag: cloneTag(b.child.ID), Time: time}.successor(), b.child.ID)
	if err != nil {
		return planResult{}, nil, err
	}
	return o.build(ctx, t, &b, &head)
}

// digestOf identifies a creation. The name and the tag of a source may be used again, so the
// digest covers the id of its volume and the instant of its snapshot.
func digestOf(c *order.Create, source *proto.InodeHeader) uint64 {
	le, digest := binary.LittleEndian, fnv.New64a()
	digest.Write(order.Order{Create: c}.Append(le.AppendUint64(le.AppendUint64(nil, uint64(source.Disk())), source.SnapTime)))
	return digest.Sum64()
}

// createdBy returns the volume with the name if the order with the digest has created it. The error
// is sheep.ErrVDIExists for any other volume, and sheep.ErrNoVDI if there is none.
func (o *Operations) createdBy(ctx context.Context, name string, digest, time uint64) (sheep.VDI, error) {
	v, h, err := o.findHeader(ctx, query{Name: name}, time)
	if err == nil && h.Profile().Order != digest {
		err = fmt.Errorf("VDI %q: %w", name, sheep.ErrVDIExists)
	}
	return v, err
}

// findHeader is find with the header of the VDI.
func (o *Operations) findHeader(ctx context.Context, q query, time uint64) (v sheep.VDI, h proto.InodeHeader, err error) {
	if v, err = o.find(ctx, q, time); err == nil {
		h, err = inode.ReadHeader(ctx, o.next, v)
	}
	return v, h, err
}

// executeGroup runs planGroup. One entry of the log freezes all heads, and one frees them. A write
// that was answered before the freeze is in its snapshot, and no later one is answered until all
// snapshots exist. So a write that waits for another one is never in the group without it.
func (o *Operations) executeGroup(ctx context.Context, t Task, s *order.Snapshot, time uint64) (planResult, []sheep.VDIChange, error) {
	if v, err := o.takenBefore(ctx, s, time); v.ID != 0 || err != nil {
		return planResult{VDI: v.ID}, nil, err
	}
	var builders []*builder
	var taken []sheep.VDIID
	for i, name := range s.Names {
		p := snapshotPlan{Name: name, Tag: s.Tag, Time: time}
		if len(s.Then) > 0 {
			c := s.Then[i]
			if v, ok := o.dir.VDI(c.VDI); !ok || v.Deleted || v.Name != c.Name { // the scope covers it by that name
				return planResult{}, nil, fmt.Errorf("snapshot %v of %q: %w", c.VDI, c.Name, sheep.ErrNoTag)
			}
			p.Base, p.Size = c.VDI, c.Size
		}
		next := p.successor()
		if next.publishes = len(s.Then) > 0; s.Policy != (sheep.Policy{}) {
			next.policy, next.class = s.Policy, &s.Policy.Class
		}
		b, err := o.prepare(ctx, t, next, taken...)
		if err == nil && len(s.Heads) > 0 && b.frozen.ID != s.Heads[i] {
			err = fmt.Errorf("VDI %v of %q is a snapshot already: %w", s.Heads[i], name, sheep.ErrReadOnly)
		}
		if err != nil {
			return planResult{}, nil, err
		}
		b.frozenLabels = s.Labels
		builders, taken = append(builders, &b), append(taken, b.child.ID)
	}
	_, changes, err := o.build(ctx, t, builders...)
	return planResult{VDI: builders[0].frozen.ID}, changes, err
}

// takenBefore returns the first snapshot of a group that exists, or the zero VDI if no volume has
// the tag. The error is sheep.ErrVDIExists if only some have it, or from different instants.
func (o *Operations) takenBefore(ctx context.Context, s *order.Snapshot, time uint64) (first sheep.VDI, err error) {
	instants := make(map[uint64]bool)
	for _, name := range s.Names {
		v, h, err := o.findHeader(ctx, query{Name: name, Tag: s.Tag}, time)
		if err != nil && !errors.Is(err, sheep.ErrNoTag) {
			return sheep.VDI{}, err
		}
		if err == nil {
			if err := o.checkOfHead(ctx, &h, time); err != nil {
				return sheep.VDI{}, err
			}
		}
		first, instants[h.SnapTime] = cmp.Or(first, v), true
	}
	if len(instants) > 1 {
		return sheep.VDI{}, fmt.Errorf("%q has a snapshot %q that is not of this group: %w", first.Name, s.Tag, sheep.ErrVDIExists)
	}
	return first, nil
}

// checkOfHead returns sheep.ErrVDIExists if the snapshot h is of an earlier volume of its name.
func (o *Operations) checkOfHead(ctx context.Context, h *proto.InodeHeader, time uint64) error {
	_, head, err := o.findHeader(ctx, query{Name: h.Name}, time)
	if err == nil && head.Disk() != h.Disk() {
		err = fmt.Errorf("an earlier volume %q has a snapshot %q: %w", h.Name, h.Tag, sheep.ErrVDIExists)
	}
	return err
}

// executeLabel runs planLabel. The freeze keeps out the write of a former executor.
func (o *Operations) executeLabel(ctx context.Context, t Task, l *order.Label) (planResult, []sheep.VDIChange, error) {
	v, h, err := o.findHeader(ctx, query(l.Of), 0)
	if err != nil {
		return planResult{}, nil, err
	}
	profile := h.Profile()
	stored := profile.Labels
	if l.Clear {
		profile.Labels = ""
	}
	if profile.Labels, err = profile.Labels.With(l.Set, l.Remove...); err != nil {
		return planResult{}, nil, err
	}
	if profile.Labels.IsInternal() != stored.IsInternal() {
		return planResult{}, nil, fmt.Errorf("%w: only a creation decides on the label %s", sheep.ErrInvalid, sheep.Internal)
	}
	if profile.Labels == stored && stored == v.Labels && !t.Retry {
		return planResult{VDI: v.ID}, nil, nil
	}
	if err := t.Freeze(ctx, v.ID); err != nil {
		return planResult{}, nil, err
	}
	if err := o.progress.Commit(ctx); err != nil {
		return planResult{}, nil, err
	}
	if err := o.writeCommitted(ctx, v, proto.ProfileOffset, profile.Append(nil)); err != nil {
		return planResult{}, nil, err
	}
	v.Labels = profile.Labels
	return planResult{VDI: v.ID}, []sheep.VDIChange{{VDI: v}}, nil
}

// writeCommitted is write for a plan that has committed, and so waits for nodes.
func (o *Operations) writeCommitted(ctx context.Context, v sheep.VDI, off uint32, p []byte) error {
	return o.progress.insist(ctx, func(ctx context.Context) error { return inode.Write(ctx, o.next, v, off, p) })
}
