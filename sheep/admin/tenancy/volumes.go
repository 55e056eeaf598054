package tenancy

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"sheepdog/sheep/admin"
)

// Create creates a volume.
func (s *Scope) Create(ctx context.Context, r admin.CreateRequest) (admin.Volume, error) {
	c := change{"create", []*string{&r.Name}, []any{"size", r.Size}, func(_ context.Context, h holdings) (holdings, error) {
		return h.withVolume(r.Name, r.Size), nil
	}}
	return s.doVolume(ctx, c, func(ctx context.Context) (admin.Volume, error) {
		if err := cmp.Or(s.checkLayout(r.Redundancy, r.Class, r.BlockShift), s.CheckLabels(r.Labels)); err != nil {
			return admin.Volume{}, err
		}
		return s.volumes().Create(ctx, r)
	})
}

// Clone creates a volume from a snapshot or a volume.
func (s *Scope) Clone(ctx context.Context, r admin.CloneRequest) (admin.Volume, error) {
	c := change{"clone", []*string{&r.Name, &r.Source.Name}, []any{"from", s.Space().Full(r.Source.Name)}, func(_ context.Context, h holdings) (holdings, error) {
		return h.withVolume(r.Name, max(r.Size, h.size(r.Source))), nil
	}}
	return s.doVolume(ctx, c, func(ctx context.Context) (admin.Volume, error) {
		if err := cmp.Or(s.checkLayout(r.Redundancy, r.Class, 0), s.CheckLabels(r.Labels)); err != nil {
			return admin.Volume{}, err
		}
		return s.volumes().Clone(ctx, r)
	})
}

// Resize grows a volume.
func (s *Scope) Resize(ctx context.Context, name string, size uint64) (admin.Volume, error) {
	c := change{"resize", []*string{&name}, []any{"size", size}, func(ctx context.Context, h holdings) (holdings, error) {
		return h.withVolume(name, size), s.exists(ctx, h, admin.Ref{Name: name})
	}}
	return s.doVolume(ctx, c, func(ctx context.Context) (admin.Volume, error) { return s.volumes().Resize(ctx, name, size) })
}

// exists returns the error of a missing volume, which says more than that of an exceeded quota.
func (s *Scope) exists(ctx context.Context, h holdings, ref admin.Ref) (err error) {
	if h.size(ref) == 0 {
		_, err = s.volumes().Get(ctx, ref)
	}
	return err
}

// Rename gives a volume and its snapshots another name.
func (s *Scope) Rename(ctx context.Context, from, to string) (admin.Volume, error) {
	same := func(_ context.Context, h holdings) (holdings, error) { return h, nil } // the claim keeps others from missing the volume
	c := change{"rename", []*string{&from, &to}, []any{"to", s.Space().Full(to)}, same}
	return s.doVolume(ctx, c, func(ctx context.Context) (admin.Volume, error) { return s.volumes().Rename(ctx, from, to) })
}

// Label changes the labels of a volume or a snapshot. Only a scope from Owning may clear them.
func (s *Scope) Label(ctx context.Context, r admin.LabelRequest) (admin.Volume, error) {
	c := change{"label", []*string{&r.Name}, versionDetails(r.Ref, "set", string(r.Set), "remove", strings.Join(r.Remove, ","), "clear", r.Clear), nil}
	return s.doVolume(ctx, c, func(ctx context.Context) (admin.Volume, error) {
		if r.Clear && s.owned == "" {
			return admin.Volume{}, admin.Refuse(admin.Invalid, "Some labels may be reserved: name those to remove")
		}
		if err := s.CheckLabels(r.Set, r.Remove...); err != nil {
			return admin.Volume{}, err
		}
		return s.volumes().Label(ctx, r)
	})
}

// versionDetails returns the details of an audit line that name the snapshot of ref, and more.
func versionDetails(ref admin.Ref, more ...any) (details []any) {
	if ref.Tag != "" {
		details = append(details, "tag", ref.Tag)
	}
	if ref.SnapshotID != 0 {
		details = append(details, "snapshot", ref.SnapshotID)
	}
	return append(details, more...)
}

// Delete moves a volume or a snapshot to the trash, where it no longer counts against a quota.
func (s *Scope) Delete(ctx context.Context, r admin.DeleteRequest) (existed bool, err error) {
	c := change{"delete", []*string{&r.Name}, versionDetails(r.Ref), nil}
	return do(ctx, s, c, func(ctx context.Context) (bool, error) { return s.volumes().Delete(ctx, r) })
}

// Snapshot takes a snapshot of a volume. It needs a tag, so that it may be repeated.
func (s *Scope) Snapshot(ctx context.Context, r admin.SnapshotRequest) (admin.SnapshotResult, error) {
	c := change{"snapshot", []*string{&r.Name}, []any{"tag", r.Tag}, func(_ context.Context, h holdings) (holdings, error) {
		return h.withSnapshot(r.Name, r.Tag), nil
	}}
	result, err := do(ctx, s, c, func(ctx context.Context) (admin.SnapshotResult, error) {
		if err := CheckTag(r.Tag); err != nil {
			return admin.SnapshotResult{}, err
		}
		return s.volumes().Snapshot(ctx, r)
	})
	if result.Snapshot != nil {
		*result.Snapshot, err = s.shown(*result.Snapshot, err)
	}
	return result, err
}

// SnapshotGroup takes a snapshot of each volume at one instant.
func (s *Scope) SnapshotGroup(ctx context.Context, r admin.GroupRequest) ([]admin.Volume, error) {
	if len(r.Names) == 0 {
		return nil, admin.Refuse(admin.Invalid, "Please specify the volumes")
	}
	c := change{"snapshot", nil, []any{"tag", r.Tag}, func(_ context.Context, h holdings) (holdings, error) {
		for _, name := range r.Names {
			h = h.withSnapshot(name, r.Tag)
		}
		return h, nil
	}}
	if len(r.Names) > 1 {
		c.details = append(c.details, "with", strings.Join(r.Names[1:], ","))
	}
	r.Names = slices.Clone(r.Names)
	for i := range r.Names {
		c.volumes = append(c.volumes, &r.Names[i])
	}
	list, err := do(ctx, s, c, func(ctx context.Context) ([]admin.Volume, error) {
		if err := cmp.Or(CheckTag(r.Tag), s.CheckLabels(r.Labels)); err != nil {
			return nil, err
		}
		return s.volumes().SnapshotGroup(ctx, r)
	})
	return keep(s.Space(), list, func(v *admin.Volume) *string { return &v.Name }), err
}

// Rollback gives a volume the content of one of its snapshots.
func (s *Scope) Rollback(ctx context.Context, r admin.RollbackRequest) (admin.Volume, error) {
	c := change{"rollback", []*string{&r.To.Name}, versionDetails(r.To), func(ctx context.Context, h holdings) (holdings, error) {
		return h.withVolume(r.To.Name, h.size(r.To)), s.exists(ctx, h, r.To)
	}}
	return s.doVolume(ctx, c, func(ctx context.Context) (admin.Volume, error) { return s.volumes().Rollback(ctx, r) })
}

// Flatten copies what a volume shares with others, so that it no longer depends on them. It needs
// room for a snapshot meanwhile.
func (s *Scope) Flatten(ctx context.Context, name string, progress admin.Progress) (admin.Flattened, error) {
	c := change{"flatten", []*string{&name}, nil, func(_ context.Context, h holdings) (holdings, error) {
		return h.withSnapshot(name, ""), nil
	}}
	return do(ctx, s, c, func(ctx context.Context) (admin.Flattened, error) { return s.volumes().Flatten(ctx, name, progress) })
}

// Limit returns the I/O limit of a volume.
func (s *Scope) Limit(ctx context.Context, name string) (admin.Limit, error) {
	full := name
	if err := s.begin(Viewer, &full); err != nil {
		return admin.Limit{}, err
	}
	limit, err := s.volumes().Limit(ctx, full)
	limit.Name = name
	return limit, err
}

// SetLimit changes the I/O limit of a volume. A limit protects other volumes, so no tenant may.
func (s *Scope) SetLimit(ctx context.Context, r admin.LimitRequest) (admin.Limit, error) {
	return do(ctx, s, change{"limit", []*string{&r.Name}, nil, nil}, func(ctx context.Context) (admin.Limit, error) {
		if _, err := s.Cluster(Operator); err != nil {
			return admin.Limit{}, err
		}
		return s.volumes().SetLimit(ctx, r)
	})
}
