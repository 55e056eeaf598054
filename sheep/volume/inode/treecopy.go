package inode

import (
	"context"
	"encoding/binary"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
)

// CopyTree durably gives the inode of to a tree with the entries of from. Nobody else may
// write from, or use to, meanwhile. The new leaves are numbered from 0 without a gap. A
// repeated call writes the same bytes.
func CopyTree(ctx context.Context, links sheep.Objects, from, to sheep.VDI, shape Shape) error {
	w := treeWriter{links: links, v: to, shape: shape}
	w.root.Depth = proto.BTreeLeafDepth
	for e, err := range NewTree(links, from).InUse(ctx) {
		if err == nil && len(w.root.Entries) == w.limit() {
			err = w.spill(ctx)
		}
		if err != nil {
			return err
		}
		w.root.Entries = append(w.root.Entries, e)
	}
	id := sheep.InodeObject(to.ID)
	if w.root.Depth == proto.BTreeRootDepth {
		if err := w.spill(ctx); err != nil {
			return err
		}
		counter := binary.LittleEndian.AppendUint32(nil, w.root.Counter)
		if err := links.Write(ctx, to.Ref(id), &sheep.Write{Off: BTreeField, Data: counter, Durable: true}); err != nil {
			return err
		}
	}
	return w.put(ctx, id, 0, w.root.Append(nil))
}

// spill moves the entries that the root has collected in memory into a new last leaf.
func (w *treeWriter) spill(ctx context.Context) error {
	r := &w.root
	entries := r.Entries
	leaf := proto.BTreeChild{Last: entries[len(entries)-1].Index, ID: sheep.BTreeObject(w.v.ID, r.Counter)}
	r.Depth, r.Entries, r.Children = proto.BTreeRootDepth, nil, append(r.Children, leaf)
	r.Counter++
	return w.make(ctx, leaf.ID, entries)
}
