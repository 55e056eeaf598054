package plans

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
)

// Snapshot atomically makes the head of the name a snapshot, and returns the new head.
// The tag may be empty. A tag that the name has already is refused with
// sheep.ErrVDIExists.
//
// The new head has the content of the old one. If b.Base is set, it has that snapshot's
// content instead, and b.Size bytes: a rollback.
//
// If b.SnapID is set too, the content of b.Base becomes a second snapshot, which gets
// the tag. The new head then keeps the content of the old one.
//
// Without b.Base, b may name a policy for the new head. The objects that the head shares
// keep theirs until they are written or unshared.
func (o *Operations) Snapshot(ctx context.Context, name, tag string, b proto.VDIBody) (sheep.VDI, error) {
	if len(tag) > maxName {
		return sheep.VDI{}, fmt.Errorf("%w: a tag of %d bytes", sheep.ErrInvalid, len(tag))
	}
	kind := planSnapshot
	if b.SnapID != 0 {
		kind = planInsert
	}
	p := snapshotPlan{Name: name, Tag: tag, Unique: tag != "", Base: b.Base, Size: b.Size}
	if b.Base == 0 && b.Copies != 0 {
		var err error
		if p.Policy, err = sheep.PolicyFromWire(b.Copies, b.CopyPolicy); err != nil {
			return sheep.VDI{}, err
		}
	}
	return o.snapshot(ctx, kind, p)
}

// snapshot fixes the time before it logs the plan. Every execution then writes the same
// inodes, and recognizes those of an earlier one.
func (o *Operations) snapshot(ctx context.Context, kind uint8, p snapshotPlan) (sheep.VDI, error) {
	p.Time = proto.WireTime(o.cfg.Now())
	if err := p.successor().check(); err != nil {
		return sheep.VDI{}, err
	}
	if err := o.pushCachedWrites(ctx, p.Name); err != nil {
		return sheep.VDI{}, err
	}
	result, err := o.plan(ctx, sheep.Scope{Name: p.Name, VDI: p.Base}, kind, p.encode())
	if err != nil {
		return sheep.VDI{}, err
	}
	return o.resultVDI(result)
}

// pushCachedWrites precedes the plan of a snapshot, whose freeze drops what the owner cannot
// push. It fails if the cluster has too little space or too few nodes for these writes. The
// freeze meets any other error again, and a write loss stays for the disk's client.
func (o *Operations) pushCachedWrites(ctx context.Context, name string) error {
	for _, v := range o.dir.VDIsNamed(name) {
		if !o.cfg.Cached(v.ID) {
			continue
		}
		if err := o.next.Flush(ctx, v.ID); sheep.IsAny(err, sheep.ErrNoSpace, sheep.ErrHalt) {
			return fmt.Errorf("push the cached writes of %q: %w", name, err)
		}
	}
	return nil
}

// snapshotPlan is the payload of planSnapshot.
//
//	u8 version · u64 time · u64 size · u32 base, only · u8 unique · text name, tag ·
//	only with a policy: u8 copies, copy policy
type snapshotPlan struct {
	Name   string
	Tag    string
	Unique bool         // no other snapshot of the name may have the tag
	Only   sheep.VDIID  // if not 0, the head that it has to be
	Base   sheep.VDIID  // what the new head starts from; 0 is the head before
	Size   uint64       // of the new head, in bytes; without Base the least that it has
	Time   uint64       // as inodes have it; also tells this plan from others
	Policy sheep.Policy // of the new head; if zero, that of its base
}

func (p snapshotPlan) encode() []byte {
	le := binary.LittleEndian
	b := le.AppendUint64([]byte{planVersion}, p.Time)
	b = le.AppendUint64(b, p.Size)
	b = le.AppendUint32(b, uint32(p.Base))
	b = le.AppendUint32(b, uint32(p.Only))
	b = appendText(appendText(append(b, flag(p.Unique)), p.Name), p.Tag)
	if copies, code := p.Policy.Wire(); copies != 0 {
		b = append(b, copies, code)
	}
	return b
}

func decodeSnapshotPlan(b []byte) (snapshotPlan, error) {
	d := newDecoder(b)
	p := snapshotPlan{Time: d.U64(), Size: d.U64(), Base: sheep.VDIID(d.U32()), Only: sheep.VDIID(d.U32())}
	p.Unique, p.Name, p.Tag = d.Bool(), d.Text(), d.Text()
	if d.Len() > 0 {
		var err error
		copies := d.U8()
		p.Policy, err = sheep.PolicyFromWire(copies, d.U8())
		d.FailIf(err != nil || p.Policy.Width() != int(copies))
	}
	return p, d.end("snapshot")
}

// successor returns the plan for the successor of the head.
func (p snapshotPlan) successor() newPlan {
	return newPlan{Name: p.Name, Size: p.Size, Base: p.Base, Time: p.Time, Snapshot: true, ofHead: p.Base == 0, tag: &p.Tag, policy: p.Policy}
}

// executeSnapshot runs planSnapshot and planInsert.
func (o *Operations) executeSnapshot(ctx context.Context, t Task, p snapshotPlan) (planResult, []sheep.VDIChange, error) {
	if p.Unique {
		switch v, err := o.find(ctx, query{Name: p.Name, Tag: p.Tag}, p.Time); {
		case err == nil:
			return planResult{}, nil, fmt.Errorf("snapshot %v of %q has the tag %q: %w", v.ID, p.Name, p.Tag, sheep.ErrVDIExists)
		case !errors.Is(err, sheep.ErrNoTag):
			return planResult{}, nil, err
		}
	}
	if p.Only != 0 {
		switch head, err := o.find(ctx, query{Name: p.Name}, p.Time); {
		case err != nil:
			return planResult{}, nil, err
		case head.ID != p.Only:
			return planResult{}, nil, fmt.Errorf("VDI %v of %q is a snapshot already: %w", p.Only, p.Name, sheep.ErrReadOnly)
		}
	}
	if t.Kind == planInsert {
		return o.insert(ctx, t, p)
	}
	return o.executeNew(ctx, t, p.successor())
}

// insert creates a snapshot with the content of p.Base, and a new head. The head gets
// the higher snapshot id and number, because clients recognize a head by them.
func (o *Operations) insert(ctx context.Context, t Task, p snapshotPlan) (planResult, []sheep.VDIChange, error) {
	inserted, err := o.prepare(ctx, t, p.successor())
	if err != nil {
		return planResult{}, nil, err
	}
	if inserted.base == nil || inserted.base.ID == inserted.frozen.ID {
		return planResult{}, nil, fmt.Errorf("%w: what is inserted into %q has to be another snapshot", sheep.ErrInvalid, p.Name)
	}
	inserted.frozen, inserted.childTag = nil, &p.Tag
	head, err := o.prepare(ctx, t, newPlan{Name: p.Name, Time: p.Time, Snapshot: true, ofHead: true}, inserted.child.ID)
	if err != nil {
		return planResult{}, nil, err
	}
	head.child.SnapID++
	return o.build(ctx, t, &head, &inserted)
}
