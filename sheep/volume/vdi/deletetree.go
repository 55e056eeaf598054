package vdi

import (
	"context"
	"errors"

	"sheepdog/sheep"
	"sheepdog/sheep/base/wait"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/inode"
)

// removeTree releases the objects of a hyper volume. It removes a
// leaf after the leaf's objects, so a resumed plan finds the rest. A damaged leaf stays,
// and its objects leak.
func (d *Deletion) removeTree(ctx context.Context) error {
	tree := inode.NewTree(d.next, d.vdi)
	root, err := tree.Root(ctx)
	if err != nil {
		return err
	}
	if err := d.releaseLeaf(ctx, root.Entries); err != nil {
		return err
	}
	end := root.Counter // of the numbers of nodes
	known := make(map[uint32]bool)
	for _, child := range root.Children {
		end = max(end, child.ID.Index()+1)
		known[child.ID.Index()] = true
		entries, err := tree.Leaf(ctx, child.ID)
		if errors.Is(err, inode.ErrDamaged) {
			d.guard.cfg.Log.Warn("a part of the map of a hyper volume cannot be read, its objects leak", "vdi", d.vdi.ID, "err", err)
			continue
		}
		if err == nil {
			err = d.releaseLeaf(ctx, entries)
		}
		if err == nil {
			err = d.next.Remove(ctx, trashed(d.vdi, child.ID, d.family))
		}
		if ignoreMissing(err) != nil {
			return err
		}
	}
	return d.removeStray(ctx, end, known)
}

// removeStray removes the tree nodes below end that a crash left outside the root. It
// stops at a long gap, because clients can write any counter.
func (d *Deletion) removeStray(ctx context.Context, end uint32, known map[uint32]bool) error {
	const maxGap = 16
	for i, missing := uint32(0), 0; i < end && missing < maxGap; i++ {
		if known[i] {
			continue
		}
		err := d.next.Remove(ctx, d.vdi.Ref(sheep.BTreeObject(d.vdi.ID, i)))
		switch {
		case errors.Is(err, sheep.ErrNoObject):
			missing++
		case err != nil:
			return err
		default:
			missing = 0
		}
	}
	return nil
}

// releaseEntries releases objects of one leaf. Those that a head owns go straight to the
// trash. After a crash the table may have a snapshot as a head, but that has a successor.
func (d *Deletion) releaseEntries(ctx context.Context, entries []proto.BTreeEntry) error {
	head := !d.vdi.Snapshot && len(descendants(d.guard.table, d.vdi.ID)) == 1
	var own, shared inode.Entries
	for i, e := range entries {
		switch {
		case e.VDI == 0, i > 0 && e.Index == entries[i-1].Index:
		case e.VDI == d.vdi.ID && head:
			own = append(own, e)
		default:
			shared = append(shared, e)
		}
	}
	err := wait.Each(own, d.width(), func(e proto.BTreeEntry) error {
		return ignoreMissing(d.next.Remove(ctx, trashed(d.vdi, sheep.DataObject(e.VDI, e.Index), d.family)))
	})
	if err != nil {
		return err
	}
	return d.guard.releaseEntries(ctx, d.vdi, shared, d.width())
}
