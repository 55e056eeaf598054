package admin

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/health"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/base/units"
	"sheepdog/sheep/rpc/order"
	"sheepdog/sheep/rpc/proto"
)

// MaxHyperSize is the size of the largest hyper volume.
const MaxHyperSize = 1 << 54

// A CreateRequest describes a new, empty volume.
type CreateRequest struct {
	Name        string
	Size        uint64       // is rounded up to whole sectors
	Redundancy  sheep.Policy // zero means the cluster's default
	Class       sheep.Class  // of the drives for its data; none means all drives
	BlockShift  uint8        // objects have 2^BlockShift bytes; 0 means the cluster's default
	Hyper       bool         // allows up to MaxHyperSize; excludes BlockShift
	Labels      sheep.Labels // the volume has them from its first moment
	Preallocate bool         // create all objects now
	Exclusive   bool         // fail even if the existing volume matches the request
	Progress    Progress     // of Preallocate
}

// A SizeError is the cause of an Error for a volume that is too large for its object size.
type SizeError struct{ Limit uint64 }

func (e *SizeError) Error() string { return "the size exceeds " + units.Human(e.Limit) }

// Create creates a volume. If one with this name, size, layout and labels exists, Create returns it, and
// finishes an interrupted preallocation. Any other volume of the name gives the code Exists.
//
// Too few zones cause only a notice, because nodes may join later.
func (s Volumes) Create(ctx context.Context, r CreateRequest) (Volume, error) {
	shift, err := s.checkCreate(ctx, r)
	if err != nil {
		return Volume{}, err
	}
	body := proto.VDIBody{Size: units.WholeSectors(r.Size), StorePolicy: proto.StorePlain, BlockShift: r.BlockShift}
	body.Copies, body.CopyPolicy = r.Redundancy.Wire()
	if r.Hyper {
		body.StorePolicy = proto.StoreHyper
	}
	f := filling{exclusive: r.Exclusive, progress: r.Progress}
	if r.Labels != "" || r.Class != "" {
		f.order = &order.Create{Name: r.Name, Size: body.Size, Policy: r.Redundancy, Class: r.Class, Labels: r.Labels, BlockShift: r.BlockShift, Hyper: r.Hyper}
	}
	if r.Preallocate {
		f.n = (body.Size + 1<<shift - 1) >> shift
		f.indexes, f.source = countUp(f.n), func(uint32) sheep.ObjectID { return 0 }
	}
	v, err := s.createFilled(ctx, r.Name, body, f)
	if err == nil {
		s.warnOfFewZones(ctx, r.Redundancy.On(r.Class))
	}
	return v, err
}

// checkCreate validates r, and returns the block size shift that the volume will have.
func (s Volumes) checkCreate(ctx context.Context, r CreateRequest) (shift uint8, err error) {
	switch err := cmp.Or(CheckName(r.Name), checkLabels(r.Labels), checkLayout(r.Redundancy, r.BlockShift), checkClass(r.Class)); {
	case err != nil:
		return 0, err
	case r.Hyper && r.BlockShift != 0:
		return 0, Refuse(Invalid, "A hyper volume has objects of the default size")
	case r.Hyper && r.Size > MaxHyperSize:
		return 0, Refuse(Invalid, "VDI size is too large")
	case r.Hyper:
		return sheep.DefaultBlockShift, nil
	}
	if shift = r.BlockShift; shift == 0 {
		info, err := s.rc.Info(ctx, "")
		if err != nil {
			return 0, failed(err, "Failed to create VDI %s", r.Name)
		}
		if shift = info.BlockShift; !validShift(shift) {
			shift = sheep.DefaultBlockShift // not formatted: the cluster will say so
		}
	}
	if limit := uint64(proto.MaxMapEntries) << shift; r.Size > limit {
		return 0, Refuse(Invalid, "The size is more than %s, the most with objects of %s", units.Human(limit), units.Human(1<<shift)).because(&SizeError{limit})
	}
	return shift, nil
}

func validShift(shift uint8) bool {
	return sheep.MinBlockShift <= shift && shift <= sheep.MaxBlockShift
}

// checkLayout validates a policy and a block size shift. Each may be zero.
func checkLayout(p sheep.Policy, shift uint8) error {
	if decoded, _ := sheep.PolicyFromWire(p.Wire()); decoded != p {
		return Refuse(Invalid, "Invalid redundancy %v", p)
	}
	if shift != 0 && !validShift(shift) {
		return Refuse(Invalid, "The block size shift must be between %d and %d", sheep.MinBlockShift, sheep.MaxBlockShift)
	}
	return nil
}

func checkClass(c sheep.Class) error {
	if !c.Valid() {
		return Refuse(Invalid, "Invalid class '%s': use up to %d small letters, digits and hyphens", sheep.Printable(string(c)), sheep.MaxClass)
	}
	return nil
}

// warnOfFewZones says if the zones cannot hold the policy of a new volume. That is only a hint
// while the volume takes writes, because C's dog says nothing.
func (s Volumes) warnOfFewZones(ctx context.Context, policy sheep.Policy) {
	m, err := s.rc.Membership(ctx)
	if err != nil {
		return
	}
	info, _ := s.rc.Info(ctx, "") // without it only an explicit policy is judged
	standard, _ := sheep.PolicyFromWire(info.Copies, info.CopyPolicy)
	class := policy.Class
	switch policy, have := cmp.Or(policy.On(""), standard), zones(m.Nodes); {
	case policy.Width() <= have:
		if has := zones(slices.DeleteFunc(m.Nodes, func(n sheep.Node) bool { return class != "" && n.Class != class })); has < policy.Width() {
			s.warn("dog: the class %v has only %d zones, and %v needs %d: the rest goes to other drives until there are more", class, has, policy, policy.Width())
		}
	case !health.Writable(policy, info.Flags, have):
		s.warn("dog: the cluster has only %d zones, and %v needs %d: the VDI takes no writes; add nodes, or create it anew with another -c", have, policy, policy.Width())
	default:
		s.hint("dog: the cluster has only %d zones: the VDI will have less redundancy than %v until there are more", have, policy)
	}
}

// Room returns how much clients can still write with a policy. A policy without a redundancy has
// the cluster's. The code is NoSpace if the zones are too few for writes, or if no node has the class.
func (s Nodes) Room(ctx context.Context, p sheep.Policy) (uint64, error) {
	m, err := s.members(ctx)
	if err != nil {
		return 0, err
	}
	info, err := s.rc.Info(ctx, "")
	if err != nil {
		return 0, requestFailed(err)
	}
	standard, err := sheep.PolicyFromWire(info.Copies, info.CopyPolicy)
	if err != nil {
		return 0, requestFailed(sheep.ErrWaitForFormat)
	}
	redundancy := cmp.Or(p.On(""), standard)
	if have := zones(m.Nodes); !health.Writable(redundancy, info.Flags, have) {
		return 0, Refuse(NoSpace, "The redundancy %v needs %d zones, and the cluster has %d", redundancy, redundancy.Width(), have)
	}
	room, known := s.roomOn(ctx, redundancy.On(p.Class))
	if !known && p.Class != "" {
		return 0, Refuse(NoSpace, "No node has drives of the class %v: 'sheep --class' gives a node its class", p.Class)
	}
	return room, nil
}

// zones returns how many zones have nodes that store data.
func zones(nodes []sheep.Node) int {
	seen := make(map[sheep.ZoneID]bool)
	for _, n := range nodes {
		if n.VNodes > 0 {
			seen[n.Zone] = true
		}
	}
	return len(seen)
}

// A CloneRequest describes a new volume with the content of a snapshot, or of a volume.
type CloneRequest struct {
	Source Ref
	Name   string

	// These, and a Source that is a volume, exclude Independent and Preallocate.
	Size       uint64       // at least that of the source, which 0 stands for
	Redundancy sheep.Policy // of what the clone writes; zero means that of the source
	Class      sheep.Class  // likewise
	Labels     sheep.Labels // those of the source are not copied

	Independent bool     // copy the data, and share nothing with the source
	Preallocate bool     // create all objects now
	Exclusive   bool     // fail even if the existing volume matches the request
	Progress    Progress // of Independent and Preallocate
}

// Clone creates a volume from a snapshot. It may be repeated like Create: if the copying fails,
// the incomplete clone stays, and the same request continues with it. A complete independent
// clone does not record its source, so there a match in size and layout is enough.
//
// A source that is a volume may be in use. The cluster takes a snapshot of it in the step that
// creates the clone, and then deletes that snapshot.
func (s Volumes) Clone(ctx context.Context, r CloneRequest) (Volume, error) {
	if err := CheckName(r.Name); err != nil {
		return Volume{}, err
	}
	if !r.Source.IsSnapshot() || r.Size != 0 || r.Redundancy != (sheep.Policy{}) || r.Class != "" || r.Labels != "" {
		return s.cloneByOrder(ctx, r)
	}
	h, err := s.find(ctx, r.Source)
	if err != nil {
		return Volume{}, err
	}
	f := filling{exclusive: r.Exclusive, progress: r.Progress}
	if r.Independent || r.Preallocate {
		if err := s.planCopies(ctx, &f, h, r.Preallocate); err != nil {
			return Volume{}, err
		}
	}
	body := remote.BodyLike(h, h.VDI)
	if r.Independent {
		body.Base = 0
	}
	if p, _ := h.Policy(); r.Independent && p.Class != "" { // only an order carries a class
		f.order = &order.Create{Name: r.Name, Size: h.Size, Policy: p.On(""), Class: p.Class, BlockShift: h.BlockShift, Hyper: h.Hyper()}
	}
	return s.createFilled(ctx, r.Name, body, f)
}

// cloneByOrder makes a clone that C's requests cannot make in one step.
func (s Volumes) cloneByOrder(ctx context.Context, r CloneRequest) (Volume, error) {
	if err := cmp.Or(r.Source.check(), checkLabels(r.Labels), checkLayout(r.Redundancy, 0), checkClass(r.Class)); err != nil {
		return Volume{}, err
	}
	if r.Independent || r.Preallocate {
		return Volume{}, Refuse(Invalid, "Only a plain clone of a snapshot can copy its objects immediately: flatten this one afterwards")
	}
	create := &order.Create{Name: r.Name, From: r.Source.order(), Size: units.WholeSectors(r.Size), Policy: r.Redundancy, Class: r.Class, Labels: r.Labels}
	id, err := s.newVDI(ctx, r.Name, proto.VDIBody{}, filling{order: create, exclusive: r.Exclusive})
	if err != nil {
		return Volume{}, orderFailed(err, "Failed to create VDI %s", r.Name)
	}
	if r.Redundancy != (sheep.Policy{}) {
		s.warnOfFewZones(ctx, r.Redundancy.On(r.Class))
	}
	return s.describe(ctx, id)
}

// planCopies makes f copy the objects of h. With holes it also creates those that h lacks.
func (s Volumes) planCopies(ctx context.Context, f *filling, h *proto.InodeHeader, holes bool) error {
	entries, err := s.allocated(ctx, h)
	if err != nil {
		return err
	}
	f.from, f.source = h.VDI, func(i uint32) sheep.ObjectID {
		if owner := entries.Owner(i); owner != 0 {
			return sheep.DataObject(owner, i)
		}
		return 0
	}
	if holes {
		slots, err := remote.Slots(h)
		f.indexes, f.n = countUp(uint64(slots)), uint64(slots)
		return err
	}
	used := make([]uint32, len(entries))
	for i, e := range entries {
		used[i] = e.Index
	}
	f.indexes, f.n = slices.Values(used), uint64(len(used))
	return nil
}

// Resize grows a volume, which may be in use. It rounds size up to whole sectors.
func (s Volumes) Resize(ctx context.Context, name string, size uint64) (Volume, error) {
	h, err := s.find(ctx, Ref{Name: name})
	if err != nil {
		return Volume{}, err
	}
	switch limit := uint64(proto.MaxMapEntries) << min(h.BlockShift, sheep.MaxBlockShift); {
	case h.Hyper() && size > MaxHyperSize:
		return Volume{}, Refuse(Invalid, "New VDI size is too large This volume's max size is %d", uint64(MaxHyperSize))
	case !h.Hyper() && size > limit:
		return Volume{}, Refuse(Invalid, "New VDI size is too large. This volume's max size is %d", limit)
	case units.WholeSectors(size) < h.Size:
		return Volume{}, Refuse(Invalid, "Shrinking VDIs is not implemented")
	}
	disk, err := s.disk(ctx, name, remote.Version{})
	if err != nil {
		return Volume{}, err
	}
	defer disk.Close(ctx) // has nothing to flush
	h.Size = units.WholeSectors(size)
	switch err := disk.Resize(ctx, h.Size); {
	case errors.Is(err, sheep.ErrProtected):
		return Volume{}, failed(err, "Cannot resize %s", name)
	case err != nil:
		return Volume{}, diskFailed(err, h, writeFailed)
	}
	return newVolume(h), nil
}
