package trash

import (
	"context"
	"fmt"
	"hash/crc32"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/inode"
)

// A Deletion is a deleted VDI.
type Deletion struct {
	Key     proto.TrashKey // of its inode
	Header  proto.InodeHeader
	Removed time.Time
	Until   time.Time // when the trash drops it at the latest

	trash *Trash
	kept  []heldCopy // of its inode; at least one
	alive bool       // the cluster has its inode: no other VDI has reused its number
}

// open returns the deletion whose inode has the key. It returns nil if all copies of the inode
// are left from attempts that failed.
func (t *Trash) open(ctx context.Context, key proto.TrashKey) (_ *Deletion, failure error) {
	now, err := t.liveHeader(ctx, key.ID.VDI())
	if err != nil {
		return nil, err
	}
	d := &Deletion{Key: key, trash: t}
	b := make([]byte, proto.InodeHeaderSize)
	for _, c := range t.copies[key] {
		if err := t.cluster.Control().ReadTrash(ctx, c.addr, key, sheep.InodeSize, b, 0); err != nil {
			failure = err
			continue
		}
		h, err := proto.DecodeInodeHeader(b)
		if err != nil {
			return nil, err
		}
		alive := now != nil && now.CreateTime == h.CreateTime && now.Disk() == h.Disk()
		if alive && (!now.Deleted() || now.Deletion() != h.Deletion()) || d.kept != nil && d.Header.Deletion() != h.Deletion() {
			continue
		}
		if d.kept == nil || c.Removed.Before(d.Removed) {
			d.Removed = c.Removed
		}
		if c.Until.After(d.Until) {
			d.Until = c.Until
		}
		d.Header, d.alive, d.kept = h, alive, append(d.kept, c)
	}
	if d.kept == nil {
		return nil, failure
	}
	return d, nil
}

// liveHeader returns the header of the cluster's inode, or nil if there is none.
func (t *Trash) liveHeader(ctx context.Context, id sheep.VDIID) (*proto.InodeHeader, error) {
	h, err := t.cluster.Header(ctx, id)
	if sheep.IsAny(err, sheep.ErrNoObject, sheep.ErrNoVDI) {
		return nil, nil
	}
	return h, err
}

// ID returns a short code that distinguishes deletions of the same name.
func (d *Deletion) ID() string { return fmt.Sprintf("%08x", crc32.ChecksumIEEE(d.Key.Append(nil))) }

// Reclaiming reports whether objects of the VDI are still on their way to the trash. A large
// VDI moves them in the background. A restore or a purge that does not wait may miss some.
func (d *Deletion) Reclaiming(ctx context.Context) (bool, error) {
	now, err := d.trash.liveHeader(ctx, d.Key.ID.VDI())
	return now != nil && now.CreateTime == d.Header.CreateTime && now.Reclaiming(), err
}

// Read fills p from an object of the deleted VDI. It tries the copies in the trash. Then it
// tries the live object, which a snapshot or a clone may still use.
func (d *Deletion) Read(ctx context.Context, ref sheep.Ref, p []byte, off uint32) error {
	t, key, copies := d.trash, proto.TrashKey{Family: d.Key.Family, ID: ref.ID}, d.kept
	if key != d.Key {
		if !t.loaded[key.Family] {
			if _, err := t.load(ctx, key.Family); err != nil {
				return err
			}
		}
		copies = t.copies[key]
	}
	failure := fmt.Errorf("object %v: %w", ref.ID, sheep.ErrNoObject)
	for _, c := range copies {
		if failure = t.cluster.Control().ReadTrash(ctx, c.addr, key, ref.ID.Size(d.Header.BlockShift), p, off); failure == nil {
			return nil
		}
	}
	if d.alive && key != d.Key {
		return t.cluster.Read(ctx, ref.ID, p, off)
	}
	return failure
}

// Objects returns the data objects that the VDI had, ascending by index.
func (d *Deletion) Objects(ctx context.Context) (ids []sheep.ObjectID, err error) {
	v, err := d.Header.Summary()
	if err != nil {
		return nil, err
	}
	v.ID = d.Key.ID.VDI()
	if v.Hyper {
		for e, err := range inode.NewTree(d, v).InUse(ctx) {
			if err != nil {
				return nil, err
			}
			ids = append(ids, sheep.DataObject(e.VDI, e.Index))
		}
		return ids, nil
	}
	slots, err := remote.Slots(&d.Header)
	if err != nil {
		return nil, err
	}
	err = inode.ReadMap(ctx, d, v, 0, uint32(slots), func(page inode.MapPage) error {
		for i := range page.Len() {
			if owner := page.Owner(i); owner != 0 {
				ids = append(ids, sheep.DataObject(owner, page.First+uint32(i)))
			}
		}
		return nil
	})
	return ids, err
}

// needs returns all objects that a restore reads: the data, the leaves of the map, and the inode.
func (d *Deletion) needs(ctx context.Context) ([]sheep.ObjectID, error) {
	ids, err := d.Objects(ctx)
	var leaves []sheep.ObjectID
	if err == nil && d.Header.Hyper() {
		leaves, err = inode.NewTree(d, sheep.VDI{ID: d.Key.ID.VDI(), Hyper: true}).Nodes(ctx)
	}
	return append(append(ids, leaves...), d.Key.ID), err
}
