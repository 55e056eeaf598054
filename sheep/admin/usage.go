package admin

import (
	"cmp"
	"context"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/report"
	"sheepdog/sheep/volume/sharing"
)

// A Footprint is space on the drives of the present nodes, in bytes. It counts all copies and
// parity, and no holes. It leaves out inodes and attributes.
type Footprint struct {
	Referenced uint64 `json:"referenced"` // the objects that are needed to read it
	Exclusive  uint64 `json:"exclusive"`  // those that nothing else needs: a deletion frees them
}

// A VersionUsage is the space of a volume alone, or of one snapshot.
type VersionUsage struct {
	Ref
	Size uint64 `json:"size"`
	Footprint
}

// A Usage is the space of a volume with its snapshots. An object that several of them share counts
// once in the total.
type Usage struct {
	Name     string         `json:"name"`
	Total    Footprint      `json:"total"`
	Versions []VersionUsage `json:"versions"` // the oldest snapshot first, the volume last
}

// Usage measures the space of a volume and its snapshots. Each node looks at its files of them,
// so the cost grows with their objects. A small write counts once it is flushed.
func (s Volumes) Usage(ctx context.Context, name string) (Usage, error) {
	if err := CheckName(name); err != nil {
		return Usage{}, err
	}
	list, err := s.List(ctx, ListRequest{Name: name})
	switch {
	case err != nil:
		return Usage{}, err
	case len(list.Unreadable) > 0:
		return Usage{}, list.Unreadable[0]
	case len(list.Volumes) == 0:
		return Usage{}, openFailed(name, remote.Version{}, sheep.ErrNoVDI)
	}
	slices.SortFunc(list.Volumes, func(a, b Volume) int { return cmp.Compare(a.SnapshotID-1, b.SnapshotID-1) }) // 0 wraps
	var versions []sharing.Version
	for _, v := range list.Volumes {
		h, err := s.header(ctx, sheep.VDIID(v.ID))
		if err != nil {
			return Usage{}, err
		}
		versions = append(versions, sharing.VersionOf(h))
	}
	measured, err := s.measure(ctx, versions)
	if err != nil {
		return Usage{}, failed(err, "Failed to measure %s", name)
	}
	u := Usage{Name: name, Total: Footprint(measured.Total)}
	for i, v := range list.Volumes {
		u.Versions = append(u.Versions, VersionUsage{v.Ref, v.Size, Footprint(measured.Each[i])})
	}
	return u, nil
}

func (s Volumes) measure(ctx context.Context, versions []sharing.Version) (sharing.Usage, error) {
	members, err := s.rc.Membership(ctx)
	if err != nil {
		return sharing.Usage{}, err
	}
	states, err := s.rc.States(ctx)
	if err != nil {
		return sharing.Usage{}, err
	}
	c := sharing.Cluster{Reader: s.rc.Host(), Files: func(ctx context.Context, vdi sheep.VDIID) (report.Files, error) {
		return s.files(ctx, members.Nodes, vdi)
	}}
	for _, st := range states {
		c.VDIs = append(c.VDIs, sheep.VDI{ID: st.VDI, Parent: st.Parent, Deleted: st.Deleted})
	}
	return sharing.Measure(ctx, c, versions)
}

// files returns the files that the nodes have under one VDI number.
func (s Volumes) files(ctx context.Context, nodes []sheep.Node, vdi sheep.VDIID) (all report.Files, err error) {
	type answer struct {
		files report.Files
		err   error
	}
	ask := func(n sheep.Node) (a answer) {
		a.files, a.err = s.rc.Files(ctx, remote.Address(n), vdi)
		if sheep.IsAny(a.err, sheep.ErrInvalid, sheep.ErrNotSupported) {
			a.err = refuse(Unsupported, "node %v needs a later release of sheep", n.Addr)
		}
		return a
	}
	const width = 16
	for a := range remote.Ordered(slices.Values(nodes), width, ask) {
		all, err = append(all, a.files...), cmp.Or(err, a.err)
	}
	return all, err
}
