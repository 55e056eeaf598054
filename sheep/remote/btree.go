package remote

import (
	"context"
	"iter"

	"sheepdog/sheep"
	"sheepdog/sheep/inode"
	"sheepdog/sheep/proto"
)

// Objects yields the allocated data objects of a VDI by ascending index. An error ends
// the sequence. It reads the tree of a hyper volume as the loop proceeds.
func (c *Cluster) Objects(ctx context.Context, h *proto.InodeHeader) iter.Seq2[proto.BTreeEntry, error] {
	if h.Hyper() {
		return c.tree(h).InUse(ctx)
	}
	return func(yield func(proto.BTreeEntry, error) bool) {
		m, err := c.Map(ctx, h)
		if err != nil {
			yield(proto.BTreeEntry{}, err)
			return
		}
		for i, owner := range m {
			if owner != 0 && !yield(proto.BTreeEntry{Index: uint32(i), VDI: owner}, nil) {
				return
			}
		}
	}
}

// Allocated collects all that Objects yields.
func (c *Cluster) Allocated(ctx context.Context, h *proto.InodeHeader) ([]proto.BTreeEntry, error) {
	var entries []proto.BTreeEntry
	for e, err := range c.Objects(ctx, h) {
		if err != nil {
			return nil, err
		}
		entries = append(entries, e)
	}
	return entries, nil
}

// Owner returns the VDI that owns the data object at index, or 0 if none is allocated.
// For a plain VDI it reads the whole map.
func (c *Cluster) Owner(ctx context.Context, h *proto.InodeHeader, index uint32) (sheep.VDIID, error) {
	if h.Hyper() {
		var owner [1]sheep.VDIID
		err := c.tree(h).Owners(ctx, index, owner[:])
		return owner[0], err
	}
	m, err := c.Map(ctx, h)
	if err != nil || uint64(index) >= uint64(len(m)) {
		return 0, err
	}
	return m[index], nil
}

// TreeNodes returns the B-tree objects of a hyper volume, or nil for a plain VDI.
func (c *Cluster) TreeNodes(ctx context.Context, h *proto.InodeHeader) ([]sheep.ObjectID, error) {
	if !h.Hyper() {
		return nil, nil
	}
	return c.tree(h).Nodes(ctx)
}

func (c *Cluster) tree(h *proto.InodeHeader) inode.Tree {
	return inode.NewTree(objectReader{c}, sheep.VDI{ID: h.VDI, Hyper: true})
}

// An objectReader reads objects as a inode.Tree wants them read.
type objectReader struct{ cluster *Cluster }

func (r objectReader) Read(ctx context.Context, ref sheep.Ref, p []byte, off uint32) error {
	return r.cluster.Read(ctx, ref.ID, p, off)
}
