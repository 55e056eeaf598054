package admin

import (
	"context"
	"fmt"
	"slices"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
)

// A Loss is an object that no node can read.
type Loss struct {
	Object      ObjectID `json:"object"`
	Offset      uint64   `json:"offset"` // in the volume
	Length      uint64   `json:"length"`
	Reason      string   `json:"reason"`
	Users       []Ref    `json:"users"`                // the volumes and snapshots that refer to it
	Replacement ObjectID `json:"replacement,omitzero"` // the parent snapshot's version; 0 means zeroes
}

// InspectLoss describes the loss of a data object, and refuses a readable one. It changes nothing.
func (s Checks) InspectLoss(ctx context.Context, ref Ref, index uint32) (Loss, error) {
	h, err := s.find(ctx, ref)
	if err != nil {
		return Loss{}, also(err, "FATAL: no inode objects")
	}
	id, err := s.choose(ctx, h, ObjectRequest{Index: &index})
	if err != nil {
		return Loss{}, err
	}
	why := s.unreadable(ctx, id)
	if why == nil {
		return Loss{}, refuse(Failed, "Object %v can be read, nothing of it is lost", id)
	}
	l := Loss{
		Object: ObjectID(id), Offset: uint64(index) << h.BlockShift, Length: 1 << h.BlockShift, Reason: Reason(why),
		Replacement: ObjectID(s.parentVersion(ctx, id.VDI(), index)),
	}
	all, _ := s.headers(ctx, "") // the users only inform
	for _, h := range all {
		if owner, err := s.rc.Owner(ctx, h, index); err == nil && owner == id.VDI() {
			l.Users = append(l.Users, newVolume(h).Ref)
		}
	}
	return l, nil
}

// lossTimeout is how long InspectLoss tries to read an object. The read
// itself may wait for absent nodes for ever. The daemon decides whether the object is lost.
const lossTimeout = 5 * time.Second

// unreadable tries to read the first sector of an object, and returns the error.
func (s Checks) unreadable(ctx context.Context, id sheep.ObjectID) error {
	ctx, cancel := context.WithTimeoutCause(ctx, lossTimeout, fmt.Errorf("there is no answer in %v", lossTimeout))
	defer cancel()
	err := s.rc.Read(ctx, id, make([]byte, 512), 0)
	if err != nil && ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	return err
}

// parentVersion returns the object at index of the owner's parent, or 0 if there is no
// readable one.
func (s Checks) parentVersion(ctx context.Context, owner sheep.VDIID, index uint32) sheep.ObjectID {
	h, err := s.rc.Header(ctx, owner)
	if err != nil || h.Parent == 0 {
		return 0
	}
	parent, err := s.rc.Header(ctx, h.Parent)
	if err != nil {
		return 0
	}
	older, err := s.rc.Owner(ctx, parent, index)
	if err != nil || older == 0 || older == owner {
		return 0
	}
	id := sheep.DataObject(older, index)
	if s.unreadable(ctx, id) != nil {
		return 0
	}
	return id
}

// AcceptLoss recreates a lost object from its replacement, and returns the node that has done so.
// The step is final, even if absent nodes return. If the volume has an owner, only that gateway
// can act, so AcceptLoss asks the nodes in turn.
func (s Checks) AcceptLoss(ctx context.Context, l Loss) (Node, error) {
	nodes, err := s.nodes(ctx)
	for _, n := range nodes {
		if err = s.rc.Control().AcceptLoss(ctx, n.dialAddr(), sheep.ObjectID(l.Object), sheep.ObjectID(l.Replacement)); err == nil {
			return n, nil
		}
		if remote.Result(err) != proto.ResultNotOwner && !unreachable(err) {
			break
		}
	}
	if remote.Result(err) == proto.ResultAgain {
		return Node{}, refuse(Failed, "Object %v may only be slow, for no node reports it as lost; nothing was changed: see 'dog cluster health'", l.Object)
	}
	return Node{}, refuse(Failed, "Failed to accept the loss of object %v: %s", l.Object, Reason(err)).because(err)
}

// A Doubtful is a last copy that a node cannot read, and that an operator may take as it is.
type Doubtful struct {
	Object  ObjectID `json:"id"`
	Size    uint32   `json:"size"`
	Doubts  []Range  `json:"doubts"`            // the bytes of the object that may be wrong afterwards
	Problem string   `json:"problem,omitempty"` // why the node cannot take the copy
}

// A Range is the bytes from Start up to, but without, End.
type Range struct {
	Start uint64 `json:"start"`
	End   uint64 `json:"end"`
}

// Salvageable lists the doubtful copies of the entry node: those of the given objects, or all.
func (s Drives) Salvageable(ctx context.Context, ids ...ObjectID) ([]Doubtful, error) {
	all, err := remote.Report[report.Salvageable](ctx, s.rc, "")
	if err != nil {
		return nil, failed(err, "Node %s does not list its unreadable copies", s.entryName())
	}
	for _, id := range ids {
		if !slices.ContainsFunc(all, func(d report.Doubtful) bool { return ObjectID(d.ID) == id }) {
			return nil, refuse(NotFound, "Node %s has no copy of object %v to salvage", s.entryName(), id)
		}
	}
	list := []Doubtful{}
	for _, d := range all {
		if len(ids) > 0 && !slices.Contains(ids, ObjectID(d.ID)) {
			continue
		}
		row := Doubtful{ObjectID(d.ID), d.Size, []Range{}, d.Problem}
		for _, r := range d.Doubts {
			row.Doubts = append(row.Doubts, Range(r))
		}
		list = append(list, row)
	}
	return list, nil
}

// Salvage makes the entry node take its doubtful copy of an object as it is. Clients then read the
// ranges in doubt without an error.
func (s Drives) Salvage(ctx context.Context, id ObjectID) error {
	if err := s.rc.Control().Salvage(ctx, sheep.ObjectID(id)); err != nil {
		return failed(err, "Node %s cannot salvage object %v", s.entryName(), id)
	}
	return nil
}
