package plans

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/vdi"
)

// Operations make and delete VDIs and attributes, and look them up.
//
// Create, Delete, Do and Attr may be called on any node. They log a plan, and Execute
// of some node, usually the same, does the work.
type Operations struct {
	guard    *vdi.Guard
	next     vdi.Next
	dir      Directory
	planner  Planner
	cfg      OperationsConfig
	activity *activity

	progress *progress // nil outside the execution of a plan
}

// OperationsConfig holds the options of Operations.
type OperationsConfig struct {
	// Self is the address of this node as locks have it.
	Self sheep.Node

	// Cached reports whether an object cache may hold unflushed writes to a VDI. nil means
	// that none does.
	Cached func(sheep.VDIID) bool

	// Holders returns the clients that have a volume attached. nil means that none has.
	Holders func(name string) []sheep.Initiator

	// Protected reports whether no client may change a head. nil means that none is protected.
	Protected func(sheep.VDIID) bool

	// AttrObjects returns the attribute objects under the hash of a name. A rename needs it.
	AttrObjects func(ctx context.Context, hash sheep.VDIID) ([]sheep.ObjectID, error)

	Now func() time.Time // nil: the clock
	Log *slog.Logger     // nil discards
}

// NewOperations returns the operations of a node. guard and next must be the links that
// serve its clients.
func NewOperations(guard *vdi.Guard, next vdi.Next, dir Directory, planner Planner, cfg OperationsConfig) *Operations {
	if cfg.Cached == nil {
		cfg.Cached = func(sheep.VDIID) bool { return false }
	}
	if cfg.Holders == nil {
		cfg.Holders = func(string) []sheep.Initiator { return nil }
	}
	if cfg.Protected == nil {
		cfg.Protected = func(sheep.VDIID) bool { return false }
	}
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	return &Operations{guard: guard, next: next, dir: dir, planner: planner, cfg: cfg, activity: new(activity)}
}

// Create makes a VDI and returns it.
//
//	b.SnapID  b.Base       makes
//	0         0            an empty VDI
//	0         a snapshot   a clone of it, or a new head of its own name
//	not 0     the head     a snapshot: the head is frozen and gets a successor
//	not 0     another, 0   a rebase: the head is frozen, its successor is made
//	                       from Base
//
// The VDI returned is the new head, also of a snapshot. What shares objects with
// a base has the base's policy, block size and kind of map, whatever b says.
//
// A client that has just written a tag into the inode of Base means a snapshot of the
// head, also if Base is not the head any more.
//
// The error is sheep.ErrVDIExists if b.SnapID is 0 and the name has a head, and
// sheep.ErrFullVDI if no number is free. If ctx ends first, the plan may still run.
func (o *Operations) Create(ctx context.Context, by sheep.Client, name string, b proto.VDIBody) (sheep.VDI, error) {
	if b.SnapID != 0 && b.Base != 0 {
		if tag, saved, ok := o.guard.TakeTag(by.Addr, b.Base); ok {
			p := snapshotPlan{Name: name, Tag: tag, Size: b.Size}
			if saved {
				p.Only = b.Base
			}
			return o.snapshot(ctx, planSnapshot, p)
		}
	}
	plan := newPlan{
		Name: name, Size: b.Size, Base: b.Base, Copies: b.Copies, CopyPolicy: b.CopyPolicy,
		StorePolicy: b.StorePolicy, BlockShift: b.BlockShift, Snapshot: b.SnapID != 0,
		Time: proto.WireTime(o.cfg.Now()),
	}
	if err := plan.check(); err != nil {
		return sheep.VDI{}, err
	}
	if plan.Snapshot {
		if err := o.pushCachedWrites(ctx, name); err != nil {
			return sheep.VDI{}, err
		}
	}
	result, err := o.plan(ctx, sheep.Scope{Name: name, VDI: b.Base}, planNew, plan.encode())
	if err != nil {
		return sheep.VDI{}, err
	}
	return o.resultVDI(result)
}

// resultVDI returns the VDI that is the result of a plan.
func (o *Operations) resultVDI(result []byte) (sheep.VDI, error) {
	m, err := decodeResult(result)
	if err != nil {
		return sheep.VDI{}, err
	}
	v, ok := o.dir.VDI(m.VDI)
	if !ok {
		return sheep.VDI{ID: m.VDI}, fmt.Errorf("VDI %v is gone again: %w", m.VDI, sheep.ErrNoVDI)
	}
	return v, nil
}

// check makes the checks that need no state of the cluster.
func (p newPlan) check() error {
	switch {
	case p.Name == "" || len(p.Name) > maxName:
		return fmt.Errorf("%w: a name has 1 to %d bytes, not %d", sheep.ErrInvalid, maxName, len(p.Name))
	case p.Base >= sheep.MaxVDIs:
		return fmt.Errorf("%w: base VDI %v", sheep.ErrInvalid, p.Base)
	case p.StorePolicy != proto.StorePlain && p.StorePolicy != proto.StoreHyper:
		return fmt.Errorf("%w: store policy %d", sheep.ErrNotSupported, p.StorePolicy)
	case p.StorePolicy == proto.StoreHyper && p.BlockShift != 0 && p.BlockShift != sheep.DefaultBlockShift:
		return fmt.Errorf("%w: a hyper volume has objects of 4 MiB", sheep.ErrInvalid)
	case p.BlockShift != 0 && (p.BlockShift < sheep.MinBlockShift || p.BlockShift > sheep.MaxBlockShift):
		return fmt.Errorf("%w: block size shift %d", sheep.ErrInvalid, p.BlockShift)
	}
	return nil
}

// Delete deletes the VDI that Lookup finds, and releases its objects. It returns the
// VDI's remaining entry in the table. It fails as Lookup does, and with
// sheep.ErrVDILocked. A large VDI keeps its objects for Reclaim.
func (o *Operations) Delete(ctx context.Context, name, tag string, snapID uint32) (sheep.VDI, error) {
	if len(name) > maxName || len(tag) > proto.LabelSize {
		return sheep.VDI{}, fmt.Errorf("%w: name %q", sheep.ErrInvalid, name)
	}
	plan := deletePlan{query: query{name, tag, snapID}, Requester: o.cfg.Self.Addr.String()}
	result, err := o.plan(ctx, sheep.Scope{Name: name}, planDelete, plan.encode())
	if err != nil {
		return sheep.VDI{}, err
	}
	v, err := o.resultVDI(result)
	if errors.Is(err, sheep.ErrNoVDI) {
		err = nil // the number is free again
	}
	return v, err
}

// Execute runs a plan from its start. The caller applies changes even after an error.
// The package comment explains how a plan is resumed. The error is sheep.ErrHalt if the plan
// was given up.
func (o *Operations) Execute(turn context.Context, t Task) (result []byte, changes []sheep.VDIChange, err error) {
	ctx, giveUp := context.WithCancelCause(turn)
	defer giveUp(nil)
	log := o.cfg.Log.With("op", Name(t.Kind), "name", t.Scope)
	p := &progress{task: t, began: time.Now(), committed: t.Committed, giveUp: giveUp, stuck: func(reason string) {
		log.Warn("an operation can neither end nor be undone", "waits", reason)
		_ = t.Commit(ctx, reason) // fails only if the turn is over
	}}
	defer o.activity.begin(p)()
	executor, by := *o, &sheep.Caller{Grant: t.Grant}
	executor.progress = p
	executor.guard, executor.next = o.guard.ForPlan(by, func(next vdi.Next) vdi.Next { return watched{next, p} })
	t.Freeze = p.freeze
	m, changes, err := executor.execute(ctx, t)
	if err == nil {
		return m.encode(), changes, nil
	}
	if reason := p.givenUp(); reason != nil {
		err = reason
		log.Warn("an operation was abandoned", "err", err)
	}
	return nil, changes, err
}

func (o *Operations) execute(ctx context.Context, t Task) (planResult, []sheep.VDIChange, error) {
	switch t.Kind {
	case planNew:
		plan, err := decodeNewPlan(t.Payload)
		if err != nil {
			return planResult{}, nil, err
		}
		if o, err = o.rewind(ctx, t, plan.Time, plan.Name); err != nil {
			return planResult{}, nil, err
		}
		return o.executeNew(ctx, t, plan)
	case planSnapshot, planInsert:
		plan, err := decodeSnapshotPlan(t.Payload)
		if err != nil {
			return planResult{}, nil, err
		}
		if o, err = o.rewind(ctx, t, plan.Time, plan.Name); err != nil {
			return planResult{}, nil, err
		}
		return o.executeSnapshot(ctx, t, plan)
	case planCreate, planGroup, planLabel, planRename:
		return o.executeOrder(ctx, t)
	case planDelete:
		plan, err := decodeDeletePlan(t.Payload)
		if err != nil {
			return planResult{}, nil, err
		}
		return o.executeDelete(ctx, t, plan)
	case planReclaim:
		plan, err := decodeReclaimPlan(t.Payload)
		if err != nil {
			return planResult{}, nil, err
		}
		return o.executeReclaim(ctx, t, plan)
	case planRenumber:
		plan, err := decodeRenumberPlan(t.Payload)
		if err != nil {
			return planResult{}, nil, err
		}
		changes, err := o.executeRenumber(ctx, t, plan)
		return planResult{}, changes, err
	case planAttr:
		plan, err := decodeAttrPlan(t.Payload)
		if err != nil {
			return planResult{}, nil, err
		}
		plan.retry = t.Retry
		m, err := o.executeAttr(ctx, plan)
		return m, nil, err
	case planLookup:
		plan, err := decodeDeletePlan(t.Payload)
		if err != nil {
			return planResult{}, nil, err
		}
		v, err := o.find(ctx, plan.query, 0)
		return planResult{VDI: v.ID}, nil, err
	}
	return planResult{}, nil, fmt.Errorf("%w: plan of kind %d", sheep.ErrNotSupported, t.Kind)
}
