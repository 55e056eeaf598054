// Package sharing reads maps to find out how VDIs share their objects.
//
// An object of a snapshot never changes, so two maps that name the same object have the same data
// there. Diff uses that to compare two VDIs without reading data. Measure adds up the space of a
// volume, and Sweep finds the objects that no map names.
//
// The package changes nothing and takes no locks. Diff and Measure run in a client, whose
// reader needs only the id of an object.
package sharing

import (
	"context"
	"iter"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/inode"
)

// A Version is a volume or a snapshot, with its size in bytes. The zero Version has only holes.
type Version struct {
	sheep.VDI
	Size uint64
}

// VersionOf returns the version with the header h. It cuts a size that no map can have.
func VersionOf(h *proto.InodeHeader) Version {
	v := sheep.VDI{ID: h.VDI, BlockShift: min(h.BlockShift, sheep.MaxBlockShift), Hyper: h.Hyper()}
	return Version{v, min(h.Size, inode.MaxSize(v.BlockShift, v.Hyper))}
}

// An Extent is a range of bytes in which two versions may differ.
type Extent struct {
	Offset, Length uint64
	Zero           bool // the later version has a hole there
}

// Diff yields the extents of to that may differ from base, ascending. It begins with the object at
// offset. Both must have objects of one size, and base must not change. An error is the last item.
//
// An extent covers whole objects, up to the end of to. Diff reads four bytes for each object of a
// plain VDI, and of a hyper volume only the leaves that exist. It reads no further than the
// caller iterates.
func Diff(ctx context.Context, r inode.Reader, base, to Version, offset uint64) iter.Seq2[Extent, error] {
	return func(yield func(Extent, error) bool) {
		var run Extent
		for e, err := range changes(ctx, r, base, to, offset>>to.BlockShift) {
			if err != nil {
				yield(Extent{}, err)
				return
			}
			next := Extent{Offset: uint64(e.Index) << to.BlockShift, Zero: e.VDI == 0}
			next.Length = min(1<<to.BlockShift, to.Size-next.Offset)
			switch {
			case run.Length > 0 && run.Offset+run.Length == next.Offset && run.Zero == next.Zero:
				run.Length += next.Length
			case run.Length > 0 && !yield(run, nil):
				return
			default:
				run = next
			}
		}
		if run.Length > 0 {
			yield(run, nil)
		}
	}
}

// changes yields the slots of to, from first on, that differ from those of base.
func changes(ctx context.Context, r inode.Reader, base, to Version, first uint64) iter.Seq2[proto.BTreeEntry, error] {
	return func(yield func(proto.BTreeEntry, error) bool) {
		end := to.slots()
		was, now := make([]sheep.VDIID, min(end, inode.PageSlots)), make([]sheep.VDIID, min(end, inode.PageSlots))
		for ; first < end; first += inode.PageSlots {
			a, err := base.next(ctx, r, first, end)
			if err == nil {
				first, err = to.next(ctx, r, first, a)
			}
			n := min(end-first, inode.PageSlots)
			if err == nil {
				err = base.owners(ctx, r, first, was[:n])
			}
			if err == nil {
				err = to.owners(ctx, r, first, now[:n])
			}
			if err != nil {
				yield(proto.BTreeEntry{}, err)
				return
			}
			for i := range n {
				if was[i] != now[i] && !yield(proto.BTreeEntry{Index: uint32(first + i), VDI: now[i]}, nil) {
					return
				}
			}
		}
	}
}

func (v Version) slots() uint64 { return (v.Size + 1<<v.BlockShift - 1) >> v.BlockShift }

// next returns the first slot in [first, end) that may be in use, or end.
func (v Version) next(ctx context.Context, r inode.Reader, first, end uint64) (uint64, error) {
	switch {
	case first >= v.slots():
		return end, nil
	case v.Hyper:
		return inode.NewTree(r, v.VDI).Next(ctx, first, end)
	}
	return first, nil
}

// owners fills owners with at most inode.PageSlots slots from first on.
func (v Version) owners(ctx context.Context, r inode.Reader, first uint64, owners []sheep.VDIID) error {
	clear(owners)
	owners = owners[:min(uint64(len(owners)), v.slots()-min(first, v.slots()))]
	if v.Hyper {
		return inode.NewTree(r, v.VDI).Owners(ctx, uint32(first), owners)
	}
	return inode.ReadMap(ctx, r, v.VDI, uint32(first), uint32(first)+uint32(len(owners)), func(page inode.MapPage) error {
		for i := range owners {
			owners[i] = page.Owner(i)
		}
		return nil
	})
}

// objects yields the data objects that the map of v names.
func (v Version) objects(ctx context.Context, r inode.Reader) iter.Seq2[sheep.ObjectID, error] {
	return func(yield func(sheep.ObjectID, error) bool) {
		for e, err := range changes(ctx, r, Version{}, v, 0) {
			if !yield(sheep.DataObject(e.VDI, e.Index), err) {
				return
			}
		}
	}
}
