package admin

import (
	"cmp"
	"context"

	"sheepdog/sheep/rpc/proto"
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
			return Diff{}, refuse(NotFound, "VDI %v of %s is being deleted", h.VDI, h.Name)
		}
	}
	return d, nil
}

// comparable returns the header of r.To, and that of r.Base if there is one.
func (s Volumes) comparable(ctx context.Context, r DiffRequest) ([]*proto.InodeHeader, error) {
	switch {
	case r.Base != Ref{} && !r.Base.IsSnapshot():
		return nil, refuse(Invalid, "The base of a comparison must be a snapshot")
	case r.Limit < 0:
		return nil, refuse(Invalid, "The limit must not be negative")
	}
	to, err := s.find(ctx, r.To)
	if err != nil || r.Base == (Ref{}) {
		return []*proto.InodeHeader{to}, err
	}
	base, err := s.find(ctx, r.Base)
	if err == nil && base.BlockShift != to.BlockShift {
		return nil, refuse(Invalid, "%s and %s have objects of different sizes, and so share none", base.Name, to.Name)
	}
	return []*proto.InodeHeader{to, base}, err
}
