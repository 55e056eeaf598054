package blockdev

import (
	"context"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/inode"
)

// maxInbox is how many entries are sent at once.
const maxInbox = 1024

// enterTree sends entries, in ascending order, to the inbox of a hyper volume. The owner
// of the VDI applies them to the tree.
func (h *head) enterTree(ctx context.Context, op *diskOp, entries []proto.BTreeEntry) error {
	inbox := h.vdi.Ref(sheep.BTreeObject(h.vdi.ID, proto.BTreeInbox))
	for {
		some := entries[:min(len(entries), maxInbox)]
		leaf := proto.BTreeNode{Depth: proto.BTreeLeafDepth, Entries: some}
		err := op.host.Write(ctx, inbox, &sheep.Write{Data: leaf.Append(nil), Durable: true})
		if !h.local {
			h.updateCache(some, err)
		}
		entries = entries[len(some):]
		if err != nil || len(entries) == 0 {
			return err
		}
	}
}

// updateCache applies entries to the cached map. After an error the tree is unknown, so it
// drops the cache.
func (h *head) updateCache(entries []proto.BTreeEntry, err error) {
	if err != nil {
		h.cache.written(0, nil)
		return
	}
	for _, e := range entries {
		h.cache.written(e.Index, []sheep.VDIID{e.VDI})
	}
}

// holes returns entries that release n objects from first on.
func holes(first, n uint32) []proto.BTreeEntry {
	entries := make([]proto.BTreeEntry, n)
	for i := range entries {
		entries[i].Index = first + uint32(i)
	}
	return entries
}

// skipHole returns the index, at most end, at which a scan goes on after the slots owners.
// That is next, unless a hyper volume can skip a long hole.
func (h *head) skipHole(ctx context.Context, op *diskOp, next, end uint64, owners []sheep.VDIID) (uint64, error) {
	if !h.vdi.Hyper || next >= end {
		return min(next, end), nil
	}
	for _, owner := range owners {
		if owner != 0 {
			return next, nil
		}
	}
	return inode.NewTree(op.host, h.vdi).Next(ctx, next, end)
}
