package admin

import (
	"context"
	"errors"
	"slices"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/base/placement"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/inode"
)

// An ObjectRequest names an object of a volume or a snapshot: by ID, by Index, or else the inode.
type ObjectRequest struct {
	Ref
	Index   *uint32
	ID      *ObjectID
	Details bool // add the strips and the owner, if the nodes tell them
}

// The reasons for which an index names no object.
var (
	ErrIndex = errors.New("the index is too large")
	ErrHole  = errors.New("no object is allocated")
)

// choose returns the object that r names in the VDI h.
func (s Checks) choose(ctx context.Context, h *proto.InodeHeader, r ObjectRequest) (sheep.ObjectID, error) {
	switch {
	case r.ID != nil:
		return sheep.ObjectID(*r.ID), nil
	case r.Index == nil:
		return sheep.InodeObject(h.VDI), nil
	case !h.Hyper() && *r.Index >= proto.MaxMapEntries:
		return 0, Refuse(Failed, "The offset is too large!").because(ErrIndex)
	}
	owner, err := s.ownerOf(ctx, h, *r.Index)
	if err == nil && owner == 0 {
		err = Refuse(Failed, "The inode object 0x%x idx %d is not allocated", uint32(h.VDI), *r.Index).because(ErrHole)
	}
	return sheep.DataObject(owner, *r.Index), err
}

// A MapEntry says which VDI owns the data object at an index. The owner 0 is a hole.
type MapEntry struct {
	Index uint32 `json:"index"`
	Owner ID     `json:"vdi_id"`
}

// Map lists the allocated data objects of a volume or a snapshot, or only the entry at r.Index.
func (s Checks) Map(ctx context.Context, r ObjectRequest) ([]MapEntry, error) {
	h, err := s.find(ctx, r.Ref)
	if err != nil {
		return nil, also(err, "FATAL: %s not found", r.Name)
	}
	if r.Index != nil {
		id, err := s.choose(ctx, h, r)
		if err != nil && !errors.Is(err, ErrHole) {
			return nil, err
		}
		return []MapEntry{{*r.Index, ID(id.VDI())}}, nil
	}
	entries, err := s.allocated(ctx, h)
	list := make([]MapEntry, len(entries))
	for i, e := range entries {
		list[i] = MapEntry{e.Index, ID(e.VDI)}
	}
	return list, err
}

// A Placement computes where the objects of a volume should be. It sends no requests.
type Placement struct {
	h        *proto.InodeHeader
	objects  inode.Entries
	ring     *placement.Ring
	policies remote.Policies
}

// Placement reads the map of a volume or a snapshot, and the present members.
func (s Checks) Placement(ctx context.Context, ref Ref) (*Placement, error) {
	h, run, err := s.inspect(ctx, ref)
	if err != nil {
		return nil, err
	}
	objects, err := s.allocated(ctx, h)
	return &Placement{h, objects, placement.NewRing(run.nodes), run.policies}, err
}

// Len returns the number of objects: the inode, and the data objects.
func (p *Placement) Len() int { return 1 + len(p.objects) }

// At returns object i with its policy and its nodes. Object 0 is the inode. The nodes are in the
// order of the ring, which is not always that of the strips.
func (p *Placement) At(i int) (sheep.ObjectID, sheep.Policy, []string) {
	id := sheep.InodeObject(p.h.VDI)
	if i > 0 {
		id = sheep.DataObject(p.objects[i-1].VDI, p.objects[i-1].Index)
	}
	policy := p.policies.Of(id, p.h)
	return id, policy, place(p.ring, id, policy)
}

func place(ring *placement.Ring, id sheep.ObjectID, p sheep.Policy) []string {
	nodes := []string{}
	for _, at := range ring.Place(id, p) {
		nodes = append(nodes, ring.Nodes()[at].String())
	}
	return nodes
}

// An Object describes an object of a volume.
type Object struct {
	ID     ObjectID `json:"object"`
	Copies int      `json:"copies"` // or strips

	Volume     ID           `json:"-"`
	Redundancy sheep.Policy `json:"-"`
}

// A Strip is one strip of an erasure-coded object.
type Strip struct {
	Index int    `json:"index"`
	Kind  string `json:"kind"` // "data" or "parity"
	Node  string `json:"node"` // host:port; empty if no node has a current strip
}

// A Location says which nodes store an object, and which ones should.
type Location struct {
	Object
	Nodes []Presence `json:"nodes"`
	*Ownership
	Expected []string `json:"expected"` // host:port, in the order of the copies
	Strips   []Strip  `json:"strips,omitempty"`
}

// A Presence is the answer of one node.
type Presence struct {
	Node  string `json:"node"` // host:port
	Has   bool   `json:"has"`
	Error *Error `json:"error,omitempty"` // the node has not answered
}

// Locate asks each node for an object.
func (s Checks) Locate(ctx context.Context, r ObjectRequest) (l Location, _ error) {
	h, run, err := s.inspect(ctx, r.Ref)
	if err != nil {
		return l, err
	}
	if l.Object, l.Strips, err = s.object(ctx, run, h, r); err != nil {
		return l, err
	}
	id := sheep.ObjectID(l.ID)
	l.Expected = place(placement.NewRing(run.nodes), id, l.Redundancy)
	l.Nodes = slices.Collect(remote.Ordered(slices.Values(run.nodes), askWidth, func(n sheep.Node) Presence {
		has, err := s.rc.Exists(ctx, n, id)
		switch {
		case unreachable(err):
			return Presence{Node: n.String(), Error: Refuse(Unreachable, "Failed to connect to %v", n)}
		case err != nil:
			return Presence{Node: n.String(), Error: failed(err, "Failed to ask %v", n)}
		}
		return Presence{Node: n.String(), Has: has}
	}))
	if r.Details {
		if status, err := s.rc.Status(ctx, h.VDI); err == nil {
			l.Ownership = newOwnership(status)
		}
	}
	return l, nil
}

// object describes the object that r names, and with r.Details its strips.
func (s Checks) object(ctx context.Context, run *checkRun, h *proto.InodeHeader, r ObjectRequest) (_ Object, strips []Strip, _ error) {
	id, err := s.choose(ctx, h, r)
	p := run.policies.Of(id, h)
	o := Object{ObjectID(id), p.Width(), ID(h.VDI), p}
	if err != nil || !p.Erasure() || !r.Details {
		return o, nil, err
	}
	m, err := run.AskStrips(ctx, func() (proto.StripMap, error) { return s.rc.LocateStrips(ctx, id, p) })
	if err != nil && remote.Result(err) != proto.ResultInvalid { // C's daemons do not tell
		s.warn("Failed to locate the strips of %v: %s", id, Reason(err))
	}
	if m.Reason != "" {
		s.warn("%s", m.Reason)
	}
	for index, at := range m.Nodes {
		strip := Strip{Index: index, Kind: "data"}
		if index >= int(p.Data) {
			strip.Kind = "parity"
		}
		if m.Exists && at != proto.NoNode {
			strip.Node = m.Members[at].String()
		}
		strips = append(strips, strip)
	}
	return o, strips, nil
}

// A Track says where placement has put an object in each epoch.
type Track struct {
	Object
	Epochs []TrackEpoch `json:"epochs"`           // newest first
	Strips []Strip      `json:"strips,omitempty"` // at present; the indexes of the past cannot be computed
}

// A TrackEpoch has the nodes of an object in one epoch.
type TrackEpoch struct {
	Epoch sheep.Epoch `json:"epoch"`
	Time  time.Time   `json:"time"`
	Nodes []string    `json:"nodes"` // host:port, in the order of the copies
}

// Track computes the nodes of an object from the members of the epochs.
func (s Checks) Track(ctx context.Context, r ObjectRequest) (t Track, _ error) {
	h, run, err := s.inspect(ctx, r.Ref)
	if err != nil {
		return t, err
	}
	if t.Object, t.Strips, err = s.object(ctx, run, h, r); err != nil {
		return t, err
	}
	epochs, _, err := s.epochs(ctx)
	t.Epochs = []TrackEpoch{}
	for _, e := range epochs {
		t.Epochs = append(t.Epochs, TrackEpoch{e.Epoch, Stamp(e.Time), place(placement.NewRing(e.Nodes), sheep.ObjectID(t.ID), t.Redundancy)})
	}
	return t, err
}
