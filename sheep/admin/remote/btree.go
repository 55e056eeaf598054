package remote

import (
	"context"
	"encoding/binary"
	"iter"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/inode"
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
func (c *Cluster) Allocated(ctx context.Context, h *proto.InodeHeader) (inode.Entries, error) {
	var entries inode.Entries
	for e, err := range c.Objects(ctx, h) {
		if err != nil {
			return nil, err
		}
		entries = append(entries, e)
	}
	return entries, nil
}

// Owner returns the VDI that owns the data object at index, or 0 if none is allocated.
func (c *Cluster) Owner(ctx context.Context, h *proto.InodeHeader, index uint32) (sheep.VDIID, error) {
	if h.Hyper() {
		var owner [1]sheep.VDIID
		err := c.tree(h).Owners(ctx, index, owner[:])
		return owner[0], err
	}
	n, err := Slots(h)
	if err != nil || uint64(index) >= uint64(n) {
		return 0, err
	}
	var slot [proto.MapEntrySize]byte
	if err := c.Read(ctx, sheep.InodeObject(h.VDI), slot[:], inode.SlotOffset(index)); err != nil {
		return 0, err
	}
	return inode.MapPage{Slots: slot[:]}.Owner(0), nil
}

// inboxEntries is how many updates of a tree UpdateMap sends at once.
const inboxEntries = 1024

// UpdateMap durably applies updates, in ascending order, to the map of the working VDI h.
// An update names an existing object of h, or has no owner and makes a hole. For a hyper
// volume C's daemons answer ResultNoObject.
func (c *Cluster) UpdateMap(ctx context.Context, h *proto.InodeHeader, updates []proto.BTreeEntry) error {
	if h.Hyper() {
		for some := range slices.Chunk(updates, inboxEntries) {
			leaf := proto.BTreeNode{Depth: proto.BTreeLeafDepth, Entries: some}
			if err := c.Write(ctx, sheep.BTreeObject(h.VDI, proto.BTreeInbox), leaf.Append(nil), 0, 0); err != nil {
				return err
			}
		}
		return nil
	}
	var run []byte // adjacent slots share a request
	for i, e := range updates {
		if run = binary.LittleEndian.AppendUint32(run, uint32(e.VDI)); i+1 < len(updates) && updates[i+1].Index == e.Index+1 {
			continue
		}
		body := proto.ObjectBody{ID: sheep.InodeObject(h.VDI), Off: inode.SlotOffset(e.Index+1) - uint32(len(run))}
		if _, _, err := c.Do(ctx, Request{Op: proto.OpWriteObj, Body: body.Body(), Data: run, discards: true}); err != nil {
			return err
		}
		run = nil
	}
	return nil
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
