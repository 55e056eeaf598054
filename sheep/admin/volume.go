package admin

import (
	"context"
	"iter"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/internal/stream"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
	"sheepdog/sheep/volume/blockdev"
	"sheepdog/sheep/volume/inode"
)

// Volumes administers volumes and their snapshots.
type Volumes struct{ *session }

// Volumes returns the calls on volumes and their snapshots.
func (c *Client) Volumes() Volumes { return Volumes{c.s} }

// A Volume describes a volume or a snapshot.
type Volume struct {
	Ref
	Kind Kind   `json:"kind"`
	Size uint64 `json:"size"`

	*Allocation // nil unless the caller has asked for the space

	Created    time.Time `json:"created"`
	Taken      time.Time `json:"snapshot_time,omitzero"`
	ID         ID        `json:"vdi_id"`
	Parent     ID        `json:"parent_vdi_id"`
	Redundancy string    `json:"redundancy"`       // as sheep.ParsePolicy takes it; "?" in a damaged inode
	BlockShift uint8     `json:"block_size_shift"` // an object has 2^BlockShift bytes
	Hyper      bool      `json:"hyper"`

	Labels sheep.Labels `json:"labels,omitempty"`
	Class  sheep.Class  `json:"class,omitempty"` // of the drives for what it writes

	// These are nil unless the caller has asked for the status, and the nodes tell it.
	*Ownership
	Deadline *Duration `json:"deadline_seconds,omitempty"` // 0 is for ever
}

// An Allocation is the bytes of a volume's objects. It counts whole objects, however sparse they are.
type Allocation struct {
	Used   uint64 `json:"used"`
	Shared uint64 `json:"shared"` // with snapshots and clones
}

// A Kind tells volumes from snapshots.
type Kind string

// The kinds of a Volume.
const (
	KindWorking  Kind = "working"
	KindClone    Kind = "clone" // a volume that stems from a snapshot, and has none yet
	KindSnapshot Kind = "snapshot"
)

// An Ownership names the gateway that orders the writes to a volume.
type Ownership struct {
	Owner      string `json:"owner"`      // host:port; empty until the first write
	Generation uint64 `json:"generation"` // grows with each change of the owner
}

func newOwnership(v report.VDIStatus) *Ownership {
	o := &Ownership{Generation: uint64(v.Generation)}
	if v.Owner.IsValid() {
		o.Owner = sheep.FormatAddr(v.Owner)
	}
	return o
}

func newVolume(h *proto.InodeHeader) Volume {
	v := Volume{
		Ref: Ref{Name: h.Name, Tag: h.Tag}, Kind: KindWorking, Size: h.Size, Created: wireStamp(h.CreateTime),
		ID: ID(h.VDI), Parent: ID(h.Parent), Redundancy: "?", BlockShift: h.BlockShift, Hyper: h.Hyper(), Labels: h.Labels(),
	}
	if p, err := h.Policy(); err == nil {
		v.Redundancy, v.Class = p.String(), p.Class
	}
	switch {
	case h.Snapshot():
		v.Kind, v.SnapshotID, v.Taken = KindSnapshot, h.SnapID, wireStamp(h.SnapTime)
	case h.SnapID == 1 && h.Parent != 0:
		v.Kind = KindClone
	}
	return v
}

func listedVolume(l remote.Listed, withSpace bool) Volume {
	v := newVolume(l.Header)
	if v.ID = ID(l.VDI); !withSpace {
		return v
	}
	for _, o := range l.Objects {
		if o.VDI == l.VDI {
			l.Own++
		} else {
			l.Shared++
		}
	}
	v.Allocation = &Allocation{l.Own << v.BlockShift, l.Shared << v.BlockShift}
	return v
}

// Get describes a volume or a snapshot, without its space and status.
func (s Volumes) Get(ctx context.Context, ref Ref) (Volume, error) {
	h, err := s.find(ctx, ref)
	if err != nil {
		return Volume{}, err
	}
	return newVolume(h), nil
}

// GetWithSpace is Get that also reads the map, for Used and Shared.
func (s Volumes) GetWithSpace(ctx context.Context, ref Ref) (Volume, error) {
	h, err := s.find(ctx, ref)
	if err != nil {
		return Volume{}, err
	}
	objects, err := s.allocated(ctx, h)
	return listedVolume(remote.Listed{VDI: h.VDI, Header: h, Objects: objects}, true), err
}

// A ListRequest selects volumes and snapshots. Its zero value selects all.
type ListRequest struct {
	Name        string         // only this volume and its snapshots; the cost then depends on them alone
	Selector    sheep.Selector // only those with such labels; the cost then depends on them alone
	IDs         []ID           // unless it is nil, only these; it replaces Selector
	NoSnapshots bool
	Object      *ObjectID // only those that refer to this data object
	Space       bool      // read the maps, for Used and Shared
	Status      bool      // add the owner and the deadline
}

// A VolumeList is the result of List.
type VolumeList struct {
	Volumes    []Volume `json:"volumes"`              // by ascending ID
	Unreadable []*Error `json:"unreadable,omitempty"` // one for each VDI that may be missing from Volumes
}

// List lists volumes and snapshots. An unreadable inode does not hide the others. A cluster
// without a format has no volumes.
func (s Volumes) List(ctx context.Context, r ListRequest) (VolumeList, error) {
	list := VolumeList{Volumes: []Volume{}}
	wanted := func(h *proto.InodeHeader) bool { return !r.NoSnapshots || !h.Snapshot() }
	var vdis iter.Seq[remote.Listed]
	q, err := s.selected(ctx, r)
	if q.Want = wanted; err == nil {
		vdis, err = s.rc.VDIs(ctx, q)
	}
	if CodeOf(err) == Unformatted {
		return list, nil
	}
	if err != nil {
		return list, err
	}
	for l := range vdis {
		switch {
		case ctx.Err() != nil:
			return list, context.Cause(ctx)
		case l.Err != nil:
			list.Unreadable = append(list.Unreadable, readFailed(sheep.InodeObject(l.VDI), l.Err))
		case wanted(l.Header):
			if uses, err := s.uses(ctx, l.Header, r.Object); err != nil {
				return list, err
			} else if uses {
				list.Volumes = append(list.Volumes, listedVolume(l, r.Space))
			}
		}
	}
	if r.Status {
		s.addStatus(ctx, list.Volumes, r.Name != "")
	}
	return list, nil
}

// uses reports whether the map of h names the object. Every map names the object nil.
func (s Volumes) uses(ctx context.Context, h *proto.InodeHeader, object *ObjectID) (bool, error) {
	if object == nil {
		return true, nil
	}
	id := sheep.ObjectID(*object)
	owner, err := s.ownerOf(ctx, h, id.Index())
	return owner == id.VDI(), err
}

// addStatus adds the owners and the effective deadlines, if the nodes tell them. With few it
// asks for each volume, and not for those of the whole cluster.
func (s Volumes) addStatus(ctx context.Context, volumes []Volume, few bool) {
	var list report.VDIs
	known := make(map[ID]report.VDIStatus)
	for i, v := range volumes {
		if i == 0 || few {
			var only sheep.VDIID
			if few {
				only = sheep.VDIID(v.ID)
			}
			var err error
			if list, err = remote.ReportOn[report.VDIs](ctx, s.rc, only); err != nil {
				return
			}
			for _, status := range list.VDIs {
				known[ID(status.VDI)] = status
			}
		}
		status, ok := known[v.ID]
		if !ok || status.Deadline == proto.AsCluster {
			status.Deadline = list.Deadline
		}
		volumes[i].Ownership, volumes[i].Deadline = newOwnership(status), new(Duration(status.Deadline))
	}
}

// find returns the header of the VDI that a caller has named. It takes no lock.
func (s *session) find(ctx context.Context, ref Ref) (*proto.InodeHeader, error) {
	if err := ref.check(); err != nil {
		return nil, err
	}
	return s.open(ctx, ref.Name, ref.version())
}

// open looks up a VDI and returns its header. It takes no lock.
func (s *session) open(ctx context.Context, name string, v remote.Version) (*proto.InodeHeader, error) {
	id, err := s.rc.Lookup(ctx, name, v)
	if err != nil {
		return nil, openFailed(name, v, err)
	}
	return s.header(ctx, id)
}

// header is Header with a *Error as its error.
func (s *session) header(ctx context.Context, id sheep.VDIID) (*proto.InodeHeader, error) {
	h, err := s.rc.Header(ctx, id)
	if err != nil {
		return nil, readFailed(sheep.InodeObject(id), err)
	}
	return h, nil
}

// allocated is Allocated with a *Error as its error.
func (s *session) allocated(ctx context.Context, h *proto.InodeHeader) (inode.Entries, error) {
	m, err := s.rc.Allocated(ctx, h)
	if err != nil {
		return nil, readFailed(sheep.InodeObject(h.VDI), err)
	}
	return m, nil
}

// ownerOf returns the VDI that owns the data object at index, or zero.
func (s *session) ownerOf(ctx context.Context, h *proto.InodeHeader, index uint32) (sheep.VDIID, error) {
	owner, err := s.rc.Owner(ctx, h, index)
	if err != nil {
		return 0, readFailed(sheep.InodeObject(h.VDI), err)
	}
	return owner, nil
}

// writeHeader writes p at offset off of the inode of a VDI.
func (s *session) writeHeader(ctx context.Context, id sheep.VDIID, off uint32, p []byte) error {
	if err := s.rc.Write(ctx, sheep.InodeObject(id), p, off, 0); err != nil {
		return writeFailed(sheep.InodeObject(id), err)
	}
	return nil
}

// disk opens a VDI as a block device.
func (s *session) disk(ctx context.Context, name string, v remote.Version) (*blockdev.Disk, error) {
	d, err := blockdev.Open(ctx, s.rc.Host(), name, v.Tag, v.ID, blockdev.Config{Parallel: stream.Width})
	if err != nil {
		return nil, openFailed(name, v, err)
	}
	return d, nil
}

// describe returns the VDI that a call has just made.
func (s *session) describe(ctx context.Context, id sheep.VDIID) (Volume, error) {
	h, err := s.header(context.WithoutCancel(ctx), id)
	if err != nil {
		return Volume{}, err
	}
	return newVolume(h), nil
}
