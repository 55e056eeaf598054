package admin

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
	"sheepdog/sheep/volume/sharing"
)

// A DiffRequest asks for one page of the changes between two versions. They may belong to
// different volumes, such as an image and its clone.
type DiffRequest struct {
	Base   Ref    // a snapshot; zero asks for all extents that have data
	To     Ref    // a snapshot, or a volume as it is now
	Offset uint64 // 0, or Next of the previous page
	Limit  int    // of the extents in a page; 0 means 4096
}

// An Extent is a range of a volume, in bytes.
type Extent struct {
	Offset uint64 `json:"offset"`
	Length uint64 `json:"length"`
	Zero   bool   `json:"zero"` // it has become a hole
}

// A Diff is a page of changes.
type Diff struct {
	Size        uint64   `json:"size"`           // of To
	Granularity uint64   `json:"granularity"`    // an extent begins at a multiple of this
	Extents     []Extent `json:"extents"`        // ascending
	Next        uint64   `json:"next,omitempty"` // the Offset of the next page; 0 after the last one
}

const defaultExtents = 4096

// Diff returns the extents outside of which To has the same bytes as Base. It reads the maps and
// no data. So an extent covers whole objects, and may have been rewritten with the same bytes.
func (s Volumes) Diff(ctx context.Context, r DiffRequest) (Diff, error) {
	headers, err := s.comparable(ctx, r)
	if err != nil {
		return Diff{}, err
	}
	base, to := sharing.Version{}, sharing.VersionOf(headers[0])
	if len(headers) > 1 {
		base = sharing.VersionOf(headers[1])
	}
	d := Diff{Size: to.Size, Granularity: 1 << to.BlockShift, Extents: []Extent{}}
	for e, err := range sharing.Diff(ctx, s.rc.Host(), base, to, r.Offset) {
		if err != nil {
			return Diff{}, failed(err, "Failed to read the maps of %s", r.To.Name)
		}
		if len(d.Extents) == cmp.Or(r.Limit, defaultExtents) {
			d.Next = e.Offset
			break
		}
		d.Extents = append(d.Extents, Extent(e))
	}
	for _, h := range headers { // a deletion clears the map, which then reads as holes
		if now, err := s.header(ctx, h.VDI); err != nil {
			return Diff{}, err
		} else if now.Deleted() || now.Emptied() || now.CreateTime != h.CreateTime {
			return Diff{}, Refuse(NotFound, "VDI %v of %s is being deleted", h.VDI, h.Name)
		}
	}
	return d, nil
}

// comparable returns the header of r.To, and that of r.Base if there is one.
func (s Volumes) comparable(ctx context.Context, r DiffRequest) ([]*proto.InodeHeader, error) {
	switch {
	case r.Base != Ref{} && !r.Base.IsSnapshot():
		return nil, Refuse(Invalid, "The base of a comparison must be a snapshot")
	case r.Limit < 0:
		return nil, Refuse(Invalid, "The limit must not be negative")
	}
	to, err := s.find(ctx, r.To)
	if err != nil || r.Base == (Ref{}) {
		return []*proto.InodeHeader{to}, err
	}
	base, err := s.find(ctx, r.Base)
	if err == nil && base.BlockShift != to.BlockShift {
		return nil, Refuse(Invalid, "%s and %s have objects of different sizes, and so share none", base.Name, to.Name)
	}
	return []*proto.InodeHeader{to, base}, err
}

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
		files, failures := s.files(ctx, members.Nodes, vdi)
		return files, cmp.Or(failures...)
	}}
	for _, st := range states {
		c.VDIs = append(c.VDIs, sheep.VDI{ID: st.VDI, Parent: st.Parent, Deleted: st.Deleted})
	}
	return sharing.Measure(ctx, c, versions)
}

// files returns the files that the nodes have under one VDI number, and an error for each node that fails.
func (s Volumes) files(ctx context.Context, nodes []sheep.Node, vdi sheep.VDIID) (all report.Files, failures []error) {
	type answer struct {
		files report.Files
		err   error
	}
	ask := func(n sheep.Node) (a answer) {
		a.files, a.err = s.rc.Files(ctx, remote.Address(n), vdi)
		if sheep.IsAny(a.err, sheep.ErrInvalid, sheep.ErrNotSupported) {
			a.err = Refuse(Unsupported, "node %v needs a later release of sheep", n.Addr)
		}
		return a
	}
	const width = 16
	for a := range remote.Ordered(slices.Values(nodes), width, ask) {
		if all = append(all, a.files...); a.err != nil {
			failures = append(failures, a.err)
		}
	}
	return all, failures
}

// flattenTag begins the tags of the snapshots that Flatten takes and deletes.
const flattenTag = "flatten."

// A Flattened is the result of Flatten.
type Flattened struct {
	Copied uint64   `json:"copied"`                   // bytes of whole objects
	Kept   []string `json:"kept_snapshots,omitempty"` // as in Converted
}

// Flatten gives a volume its own copy of each object that it shares with other volumes. The volume
// may be in use, and its earlier snapshots stay as they are. Flatten works as a Conversion does,
// so a repetition continues where an interrupted call has stopped.
func (s Volumes) Flatten(ctx context.Context, name string, progress Progress) (result Flattened, _ error) {
	if ours, err := s.rc.Ours(ctx); err == nil && !ours {
		return result, Refuse(Unsupported, "C Sheepdog cannot flatten a VDI: clone it with -n (--no-share)")
	}
	c := &Conversion{s: s.session, name: name, tag: flattenTag}
	for {
		if err := c.findForeign(ctx); err != nil {
			return result, err
		}
		if len(c.pending) == 0 {
			break
		}
		policy, _ := c.head.Policy() // naming it tells the cluster that the objects will be rewritten
		head, err := s.rc.SetPolicy(ctx, name, c.tagOf(c.head.SnapID), policy)
		if errors.Is(err, sheep.ErrVDIExists) {
			return result, Refuse(Failed, "Another command is flattening %s: wait for it, or run this one again", name)
		}
		if err != nil {
			return result, failed(err, "Failed to flatten %s", name)
		}
		switch err := c.copyPending(ctx, head, progress); {
		case err == nil:
			result.Copied += uint64(len(c.pending)) << c.head.BlockShift
		case !errors.Is(err, sheep.ErrReadOnly): // which follows somebody's snapshot
			return result, failed(err, "Failed to copy an object of %s", name).and("%s is intact: the same command continues from here.", name)
		}
	}
	var freed Converted
	err := c.deleteSnapshots(ctx, &freed)
	result.Kept = freed.Kept
	return result, err
}

// findForeign is inspect for the objects that another volume has written.
func (c *Conversion) findForeign(ctx context.Context) (err error) {
	if c.head, err = c.s.find(ctx, Ref{Name: c.name}); err != nil {
		return err
	}
	c.pending = nil
	foreign := make(map[sheep.VDIID]bool)
	for o, err := range c.s.rc.Objects(ctx, c.head) {
		if err != nil {
			return requestFailed(err)
		}
		if _, known := foreign[o.VDI]; !known {
			h, err := c.s.header(ctx, o.VDI)
			if err != nil {
				return err
			}
			foreign[o.VDI] = h.Disk() != c.head.Disk() || h.Disk() == 0 && h.Name != c.name
		}
		if foreign[o.VDI] {
			c.pending = append(c.pending, o.Index)
		}
	}
	return nil
}
