package farm

import (
	"context"
	"fmt"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/inode"
	"sheepdog/sheep/proto"
	"sheepdog/sheep/remote"
)

// An image is one saved snapshot of a VDI.
type image struct {
	proto.InodeHeader
	owners []sheep.VDIID // the map: the owner of each data object, or 0
}

// readImage decodes a saved inode.
func (d *Dir) readImage(e entry) (*image, error) {
	b, err := d.read(e, 0, proto.InodeHeaderSize)
	if err != nil {
		return nil, err
	}
	h, err := proto.DecodeInodeHeader(b)
	if err != nil {
		return nil, err
	}
	n, err := remote.Slots(&h)
	if err != nil {
		return nil, err
	}
	if _, err := h.Policy(); err != nil || h.Hyper() || h.Deleted() || !h.Snapshot() || h.VMStateSize>>h.BlockShift > proto.MaxMapEntries {
		return nil, fmt.Errorf("object %v is not the inode of a snapshot", e.id)
	}
	if b, err = d.read(e, 0, inode.SlotOffset(uint32(n))); err != nil {
		return nil, err
	}
	im := &image{InodeHeader: h, owners: make([]sheep.VDIID, n)}
	for i := range im.owners {
		im.owners[i] = inode.OwnerAt(b[proto.MapOffset:], i)
	}
	return im, nil
}

// owner returns slot i of the map, or 0 beyond its end.
func (im *image) owner(i int) sheep.VDIID {
	if i >= len(im.owners) {
		return 0
	}
	return im.owners[i]
}

// objects returns the data objects, own or shared, and then those of the saved VM state.
func (im *image) objects() []sheep.ObjectID {
	var ids []sheep.ObjectID
	for i, owner := range im.owners {
		if owner != 0 {
			ids = append(ids, sheep.DataObject(owner, uint32(i)))
		}
	}
	for i := uint64(0); i<<im.BlockShift < im.VMStateSize; i++ {
		ids = append(ids, sheep.VMStateObject(im.VDI, uint32(i)))
	}
	return ids
}

// A Selection is a set of snapshots from one save. It is valid while its Dir is open.
type Selection struct {
	dir    *Dir
	trunk  trunk
	images []*image // by ascending VDI number
}

// Select returns the snapshots of the named VDIs, or of all if there are no names. key is
// the tag or the decimal index of a save. The error matches ErrNoSave for an unknown key,
// and ErrNoSnapshots if the save lacks one of the names.
func (d *Dir) Select(key string, names ...string) (*Selection, error) {
	i, err := d.find(key)
	if err != nil {
		return nil, err
	}
	s := &Selection{dir: d}
	if s.trunk, err = d.trunkOf(d.log.saves[i]); err != nil {
		return nil, err
	}
	for _, id := range s.trunk.ids() {
		if id.Kind() != sheep.KindInode {
			continue
		}
		im, err := d.readImage(s.trunk[id])
		if err != nil {
			return nil, err
		}
		if len(names) == 0 || slices.Contains(names, im.Name) {
			s.images = append(s.images, im)
		}
	}
	for _, name := range names {
		if !slices.ContainsFunc(s.images, func(im *image) bool { return im.Name == name }) {
			return nil, fmt.Errorf("save %q has %w of %q", key, ErrNoSnapshots, name)
		}
	}
	return s, nil
}

// Headers returns the inode headers of the snapshots, by ascending VDI number.
func (s *Selection) Headers() []proto.InodeHeader {
	var headers []proto.InodeHeader
	for _, im := range s.images {
		headers = append(headers, im.InodeHeader)
	}
	return headers
}

// Verify reads every blob of the snapshots. The error matches ErrDamaged and names the
// first one that is missing or has changed.
func (s *Selection) Verify(ctx context.Context) error {
	needed := make(trunk)
	for _, im := range s.images {
		for _, id := range append(im.objects(), sheep.InodeObject(im.VDI)) {
			e, ok := s.trunk[id]
			if !ok || e.size() != id.Size(im.BlockShift) {
				return fmt.Errorf("%w: the save lacks object %v of %q", ErrDamaged, id, im.Name)
			}
			needed[id] = e
		}
	}
	return each(ctx, needed.ids(), func(id sheep.ObjectID) error {
		list, err := s.dir.slicesOf(needed[id])
		if err != nil {
			return err
		}
		for _, g := range slices.Compact(list) { // most slices of an inode are zeroes
			if _, err := s.dir.get(g); err != nil {
				return fmt.Errorf("object %v: %w", id, err)
			}
		}
		return nil
	})
}
