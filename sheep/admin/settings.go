package admin

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/archive"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/base/placement"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
)

// MaxAttribute bounds the value of an attribute, in bytes.
const MaxAttribute = proto.AttrValueSize

// ErrNoAttribute says that a volume lacks an attribute.
var ErrNoAttribute = errors.New("no such attribute")

// Attribute returns the value of an attribute. If the volume lacks it, the error matches
// ErrNoAttribute.
func (s Volumes) Attribute(ctx context.Context, name, key string) ([]byte, error) {
	id, err := s.attr(ctx, name, key, nil, 0)
	if err != nil {
		return nil, err
	}
	value, err := s.rc.AttrValue(ctx, id)
	if err != nil {
		return nil, readFailed(id, err)
	}
	return value, nil
}

// Attributes returns all attributes of a volume by their keys. No index has them, so it asks all nodes.
// It needs the answers of enough nodes to see a copy of each.
func (s Volumes) Attributes(ctx context.Context, name string) (map[string][]byte, error) {
	h, err := s.find(ctx, Ref{Name: name})
	if err != nil {
		return nil, err
	}
	ids, err := s.attributeObjects(ctx, h)
	all := make(map[string][]byte)
	for i := 0; i < len(ids) && err == nil; i++ {
		var key string
		var value []byte
		if key, err = s.rc.AttrKey(ctx, ids[i]); key != "" {
			if value, err = s.Attribute(ctx, name, key); err == nil {
				all[key] = value
			}
		}
		if sheep.IsAny(err, ErrNoAttribute, sheep.ErrNoObject) { // of another volume, or just deleted
			err = nil
		}
	}
	return all, err
}

func (s Volumes) attributeObjects(ctx context.Context, h *proto.InodeHeader) (ids []sheep.ObjectID, _ error) {
	members, err := s.rc.Membership(ctx)
	if err != nil {
		return nil, requestFailed(err)
	}
	ctx, cancel := context.WithTimeout(ctx, remote.Patience)
	defer cancel()
	files, failures := s.files(ctx, members.Nodes, placement.HashName(h.Name))
	if policy, _ := h.Policy(); len(failures) > max(min(policy.Width()-policy.Needed(), len(members.Nodes)-1), 0) {
		return nil, failed(failures[0], "Failed to list the attributes of %s", h.Name)
	}
	for _, f := range files {
		if f.ID.Kind() == sheep.KindAttr {
			ids = append(ids, f.ID)
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids), nil
}

// settings returns what a backup keeps of the volume of h beside the inode. It returns none of a
// volume that is deleted, or of C's daemons.
func (s Volumes) settings(ctx context.Context, h *proto.InodeHeader) (settings archive.Settings, _ error) {
	if ours, err := s.rc.Ours(ctx); !ours {
		return settings, requestFailed(err)
	}
	if head, err := s.open(ctx, h.Name, remote.Version{}); notFound(err) || err == nil && head.Disk() != h.Disk() {
		return settings, nil
	}
	l, err := s.Limit(ctx, h.Name)
	if err != nil {
		return settings, err
	}
	settings.Limit = sheep.Limit{IOPS: l.IOPS, Bandwidth: l.Bandwidth, Burst: time.Duration(l.Burst)}
	if settings.Attributes, err = s.Attributes(ctx, h.Name); CodeOf(err) == Unsupported {
		s.warn("The backup has no attributes: %v", err)
		return settings, nil
	}
	return settings, err
}

// restoreSettings is the inverse of settings.
func (s Volumes) restoreSettings(ctx context.Context, name string, settings archive.Settings) error {
	for key, value := range settings.Attributes {
		if err := s.SetAttribute(ctx, name, key, value); err != nil {
			return err
		}
	}
	if settings.Limit == (sheep.Limit{}) {
		return nil
	}
	return requestFailed(s.rc.SetLimit(ctx, name, settings.Limit))
}

// SetAttribute creates or replaces an attribute.
func (s Volumes) SetAttribute(ctx context.Context, name, key string, value []byte) error {
	_, err := s.attr(ctx, name, key, value, proto.FlagAttrCreate)
	return err
}

// AddAttribute atomically creates an attribute. If it exists, the code is Exists.
func (s Volumes) AddAttribute(ctx context.Context, name, key string, value []byte) error {
	_, err := s.attr(ctx, name, key, value, proto.FlagAttrCreate|proto.FlagAttrExcl)
	return err
}

// DeleteAttribute deletes an attribute, and reports whether it existed.
func (s Volumes) DeleteAttribute(ctx context.Context, name, key string) (existed bool, err error) {
	if _, err = s.attr(ctx, name, key, nil, proto.FlagAttrDelete); errors.Is(err, ErrNoAttribute) {
		return false, nil
	}
	return err == nil, err
}

func (s Volumes) attr(ctx context.Context, name, key string, value []byte, flags proto.Flags) (sheep.ObjectID, error) {
	if err := cmp.Or(CheckName(name), checkLabel("attribute key", key)); err != nil {
		return 0, err
	}
	if len(value) > MaxAttribute {
		return 0, Refuse(Invalid, "The attribute's value is longer than %d bytes", MaxAttribute)
	}
	var a proto.Attr
	a.Name, a.Key, a.Value, a.ValueLen = proto.Label(name), proto.Label(key), value, uint32(len(value))
	id, err := s.rc.Attr(ctx, &a, flags)
	switch result := remote.Result(err); {
	case err == nil:
		return id, nil
	case result == proto.ResultVDIExists:
		return 0, Refuse(Exists, "The attribute '%s' already exists", key)
	case result == proto.ResultNoObject:
		return 0, Refuse(NotFound, "Attribute '%s' not found", key).because(ErrNoAttribute)
	case result == proto.ResultNoVDI:
		return 0, Refuse(NotFound, "VDI not found").because(err)
	case flags == 0:
		return 0, failed(err, "Failed to find attribute oid")
	}
	return 0, failed(err, "Failed to set attribute")
}

// A Limit bounds the I/O of all clients of a volume together. A zero field does not limit.
type Limit struct {
	Name      string   `json:"name"`
	IOPS      uint64   `json:"iops"`
	Bandwidth uint64   `json:"bandwidth"` // bytes a second
	Burst     Duration `json:"burst"`     // an idle volume saves up the I/O of this long
}

func newLimit(name string, l sheep.Limit) Limit {
	return Limit{name, l.IOPS, l.Bandwidth, Duration(l.Burst)}
}

// Limits lists the limits of all volumes that have one, by name.
func (s Volumes) Limits(ctx context.Context) ([]Limit, error) {
	limits, err := remote.Report[report.Limits](ctx, s.rc, "")
	list := []Limit{}
	for _, name := range slices.Sorted(maps.Keys(limits)) {
		list = append(list, newLimit(name, limits[name]))
	}
	return list, requestFailed(err)
}

// Limit returns the limit of a volume.
func (s Volumes) Limit(ctx context.Context, name string) (Limit, error) {
	if err := CheckName(name); err != nil {
		return Limit{}, err
	}
	limits, err := remote.Report[report.Limits](ctx, s.rc, "")
	if err != nil {
		return Limit{}, requestFailed(err)
	}
	limit, limited := limits[name]
	if !limited {
		_, err = s.lookup(ctx, Ref{Name: name})
	}
	return newLimit(name, limit), err
}

// A LimitRequest changes the limit of a volume. A nil field keeps its part.
type LimitRequest struct {
	Name            string
	Clear           bool // start from no limit
	IOPS, Bandwidth *uint64
	Burst           *time.Duration // the default is a second
}

// SetLimit changes the limit of a volume, and returns the new one.
func (s Volumes) SetLimit(ctx context.Context, r LimitRequest) (Limit, error) {
	old, err := s.Limit(ctx, r.Name)
	if err != nil {
		return Limit{}, err
	}
	if r.Clear {
		old = Limit{}
	}
	l := sheep.Limit{IOPS: *cmp.Or(r.IOPS, &old.IOPS), Bandwidth: *cmp.Or(r.Bandwidth, &old.Bandwidth)}
	switch {
	case r.Burst != nil:
		l.Burst = *r.Burst
	case l != sheep.Limit{}:
		l.Burst = cmp.Or(time.Duration(old.Burst), time.Second)
	}
	if err := l.Check(); err != nil {
		return Limit{}, Refuse(Invalid, "Cannot limit VDI %s: %v", r.Name, err)
	}
	return newLimit(r.Name, l), requestFailed(s.rc.SetLimit(ctx, r.Name, l))
}

// A Deadline says how long the clients of a volume wait for a request before they get an error.
type Deadline struct {
	Deadline Duration `json:"deadline_seconds"` // 0 is for ever
	Own      bool     `json:"own"`              // else it is the cluster's
}

// Deadline returns the deadline of a volume or a snapshot.
func (s Volumes) Deadline(ctx context.Context, ref Ref) (Deadline, error) {
	id, err := s.lookup(ctx, ref)
	if err != nil {
		return Deadline{}, err
	}
	list, err := remote.ReportOn[report.VDIs](ctx, s.rc, id)
	for _, v := range list.VDIs {
		if v.VDI == id && v.Deadline != proto.AsCluster {
			return Deadline{Duration(v.Deadline), true}, nil
		}
	}
	return Deadline{Deadline: Duration(list.Deadline)}, requestFailed(err)
}

// SetDeadline sets the deadline of a volume or a snapshot. Without Own it follows the cluster's.
func (s Volumes) SetDeadline(ctx context.Context, ref Ref, d Deadline) error {
	id, err := s.lookup(ctx, ref)
	if err != nil {
		return err
	}
	if !d.Own {
		d.Deadline = Duration(proto.AsCluster)
	}
	return requestFailed(s.rc.SetDeadline(ctx, id, time.Duration(d.Deadline)))
}

// Lookup returns the ID of a volume or a snapshot. It costs one request.
func (s Volumes) Lookup(ctx context.Context, ref Ref) (ID, error) {
	id, err := s.lookup(ctx, ref)
	return ID(id), err
}

// lookup returns the number of the VDI that a caller has named.
func (s *session) lookup(ctx context.Context, ref Ref) (sheep.VDIID, error) {
	if err := ref.check(); err != nil {
		return 0, err
	}
	id, err := s.rc.Lookup(ctx, ref.Name, ref.version())
	if err != nil {
		return 0, openFailed(ref.Name, ref.version(), err)
	}
	return id, nil
}
