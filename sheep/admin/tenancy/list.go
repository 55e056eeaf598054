package tenancy

import (
	"context"
	"io"
	"slices"

	"sheepdog/sheep/admin"
)

// Get describes a volume or a snapshot.
func (s *Scope) Get(ctx context.Context, ref admin.Ref) (admin.Volume, error) {
	if err := s.begin(Viewer, &ref.Name); err != nil {
		return admin.Volume{}, err
	}
	return s.shown(s.volumes().Get(ctx, ref))
}

// GetWithSpace is Get that also reads the map.
func (s *Scope) GetWithSpace(ctx context.Context, ref admin.Ref) (admin.Volume, error) {
	if err := s.begin(Viewer, &ref.Name); err != nil {
		return admin.Volume{}, err
	}
	return s.shown(s.volumes().GetWithSpace(ctx, ref))
}

// Search finds volumes and snapshots by their labels, in the order of their names.
func (s *Scope) Search(ctx context.Context, r admin.SearchRequest) ([]admin.Match, error) {
	if err := s.Need(Viewer); err != nil {
		return nil, err
	}
	r.Name = s.Space().Full(r.Name)
	matches, err := s.volumes().Search(ctx, r)
	return keep(s.Space(), matches, func(m *admin.Match) *string { return &m.Name }), err
}

// List lists volumes and snapshots in the order of their names, each volume before its snapshots.
func (s *Scope) List(ctx context.Context, r admin.ListRequest) (admin.VolumeList, error) {
	matches, err := s.Search(ctx, admin.SearchRequest{Selector: r.Selector, Name: r.Name, NoSnapshots: r.NoSnapshots})
	if err != nil {
		return admin.VolumeList{}, err
	}
	return s.Describe(ctx, matches, r)
}

// Describe describes some results of Search, such as a page. It leaves out what has been deleted
// since. Of r it heeds Space and Status.
func (s *Scope) Describe(ctx context.Context, matches []admin.Match, r admin.ListRequest) (admin.VolumeList, error) {
	if err := s.Need(Viewer); err != nil {
		return admin.VolumeList{}, err
	}
	matches = slices.Clone(matches)
	for i := range matches {
		matches[i].Name = s.Space().Full(matches[i].Name)
	}
	list, err := describe(ctx, s.volumes(), matches, r)
	list.Volumes = keep(s.Space(), list.Volumes, func(v *admin.Volume) *string { return &v.Name })
	return list, err
}

// describe reads the matches by their numbers. A snapshot or a rename changes the number of a
// volume, so describe asks by the name for each one that it does not find.
func describe(ctx context.Context, volumes admin.Volumes, matches []admin.Match, r admin.ListRequest) (admin.VolumeList, error) {
	ids := make([]admin.ID, len(matches))
	for i, m := range matches {
		ids[i] = m.ID
	}
	read, err := volumes.List(ctx, admin.ListRequest{IDs: ids, Space: r.Space, Status: r.Status})
	if err != nil {
		return admin.VolumeList{}, err
	}
	found := make(map[admin.ID]admin.Volume)
	for _, v := range read.Volumes {
		found[v.ID] = v
	}
	get := volumes.Get
	if r.Space {
		get = volumes.GetWithSpace
	}
	list := admin.VolumeList{Volumes: []admin.Volume{}}
	for _, m := range matches {
		ref := admin.Ref{Name: m.Name, SnapshotID: m.SnapshotID}
		v, ok := found[m.ID]
		name := string([]rune(v.Name)) // as in a Match, which has U+FFFD for each byte that is no UTF-8
		if !ok || name != m.Name || v.SnapshotID != m.SnapshotID {
			if v, err = get(ctx, ref); err != nil {
				if code := admin.CodeOf(err); code != admin.NotFound {
					list.Unreadable = append(list.Unreadable, admin.Refuse(code, "Failed to read %s: %s", m.Name, admin.Reason(err)))
				}
				continue
			}
		}
		list.Volumes = append(list.Volumes, v)
	}
	return list, context.Cause(ctx)
}

// Usage returns the space of a volume with its snapshots.
func (s *Scope) Usage(ctx context.Context, name string) (admin.Usage, error) {
	full := name
	if err := s.begin(Viewer, &full); err != nil {
		return admin.Usage{}, err
	}
	u, err := s.volumes().Usage(ctx, full)
	u.Name = name
	for i := range u.Versions {
		u.Versions[i].Name = name
	}
	return u, err
}

// Diff returns a page of the changes between two versions.
func (s *Scope) Diff(ctx context.Context, r admin.DiffRequest) (admin.Diff, error) {
	if err := s.begin(Viewer, &r.To.Name); err != nil {
		return admin.Diff{}, err
	}
	r.Base.Name = s.Space().Full(r.Base.Name)
	return s.volumes().Diff(ctx, r)
}

// Read copies a range of a volume or a snapshot to w. It needs an operator.
func (s *Scope) Read(ctx context.Context, r admin.ReadRequest, w io.Writer) (admin.Transfer, error) {
	if err := s.begin(Operator, &r.Name); err != nil {
		return admin.Transfer{}, err
	}
	return s.volumes().Read(ctx, r, w)
}

// Write copies in to a range of a volume. As at the other doors, data gets no audit line.
func (s *Scope) Write(ctx context.Context, r admin.WriteRequest, in io.Reader) (admin.Transfer, error) {
	if err := s.begin(Operator, &r.Name); err != nil {
		return admin.Transfer{}, err
	}
	return s.volumes().Write(ctx, r, in)
}
