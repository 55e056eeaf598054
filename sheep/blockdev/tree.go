package blockdev

import (
	"context"

	"sheepdog/sheep"
	"sheepdog/sheep/inode"
	"sheepdog/sheep/proto"
)

// maxInbox is how many entries are sent at once.
const maxInbox = 1024

// enterTree has the sheep enter entries, in the order of their indexes, into the
// tree of a hyper volume. When it returns, also without entries, there is a gateway
// that owns the VDI, and what is read follows what that has done.
func (h *head) enterTree(ctx context.Context, op *diskOp, entries []proto.BTreeEntry) error {
	inbox := h.vdi.Ref(sheep.BTreeObject(h.vdi.ID, proto.BTreeInbox))
	for {
		some := entries[:min(len(entries), maxInbox)]
		leaf := proto.BTreeNode{Depth: proto.BTreeLeafDepth, Entries: some}
		err := op.host.Write(ctx, inbox, &sheep.Write{Data: leaf.Append(nil), Durable: true})
		if !h.guarded {
			h.tell(some, err)
		}
		entries = entries[len(some):]
		if err != nil || len(entries) == 0 {
			return err
		}
	}
}

// tell makes what is in memory of the map what has been entered, unless err says
// that nobody knows.
func (h *head) tell(entries []proto.BTreeEntry, err error) {
	if err != nil {
		h.cache.written(0, nil)
		return
	}
	for _, e := range entries {
		h.cache.written(e.Index, []sheep.VDIID{e.VDI})
	}
}

// none returns entries that give up n objects from first on.
func none(first, n uint32) []proto.BTreeEntry {
	entries := make([]proto.BTreeEntry, n)
	for i := range entries {
		entries[i].Index = first + uint32(i)
	}
	return entries
}

// after returns the index from which on to go on after a part of the map, at most
// end: next, or where the hole ends that owners, the part, are the beginning of.
func (h *head) after(ctx context.Context, op *diskOp, next, end uint64, owners []sheep.VDIID) (uint64, error) {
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
