package inode

import (
	"context"
	"encoding/binary"
	"fmt"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
)

// leafEntries is how many entries fit into one atomic write.
const leafEntries = (64<<10 - proto.BTreeHeaderSize) / proto.BTreeEntrySize

// A Shape says when UpdateTree splits nodes.
type Shape struct {
	Atomic   int // bytes that a store writes completely or not at all
	Small    int // most entries of a leaf while the root has fewer than Wide children
	Wide     int
	Entries  int // most entries of a leaf from then on
	Children int // most children of the root
}

// DefaultShape keeps leaves at 64 KiB, so that a new entry costs one write. Leaves grow
// only when the root is half full; otherwise it could not cover 16 PiB.
func DefaultShape() Shape {
	return Shape{
		Atomic: 64 << 10, Small: leafEntries, Wide: proto.MaxBTreeChildren / 2,
		Entries: proto.MaxBTreeEntries, Children: proto.MaxBTreeChildren,
	}
}

// A treeWriter is one run of UpdateTree.
//
// Each write is durable before the next begins. Between any two writes the tree is valid,
// for C Sheepdog too, and has all its former entries:
//
//   - One request writes a node of up to 64 KiB. In a larger node the tail moves up
//     piece by piece, so one element is there twice until the new one replaces it.
//     After a crash the next writer removes such a duplicate from the root.
//   - A split creates the new leaf, names it in the root, then shortens the old leaf.
//     Readers ignore entries beyond the range that the root gives to a leaf.
//   - The root extends the range of the last leaf before that gets a new entry.
//   - The header reserves a node's number before the node is created. The next split
//     replaces a node that the root does not name.
type treeWriter struct {
	links sheep.Objects // of the inode and the leaves
	tree  Tree
	v     sheep.VDI
	shape Shape

	root     Root
	replaced []proto.BTreeEntry // former values of the changed entries
}

// UpdateTree applies updates, in ascending order of their indexes, to the tree of v. An
// update without owner makes a hole. The caller must be the only writer of the tree.
//
// It returns the entries that it has replaced, also after an error; their objects are
// the caller's to remove. A failed call leaves a valid tree and may be repeated.
func UpdateTree(ctx context.Context, links sheep.Objects, v sheep.VDI, shape Shape, updates []proto.BTreeEntry) (replaced []proto.BTreeEntry, err error) {
	w := treeWriter{links: links, tree: NewTree(links, v), v: v, shape: shape}
	err = w.set(ctx, updates)
	return w.replaced, err
}

// set applies updates, which are in ascending order.
func (w *treeWriter) set(ctx context.Context, updates []proto.BTreeEntry) error {
	var err error
	if w.root, err = w.tree.Root(ctx); err != nil {
		return err
	}
	if len(updates) > 0 {
		if err := w.compact(ctx); err != nil {
			return fmt.Errorf("write tree of VDI %v: %w", w.v.ID, err)
		}
	}
	for len(updates) > 0 {
		n, err := w.step(ctx, updates)
		if err != nil {
			return fmt.Errorf("write tree of VDI %v: %w", w.v.ID, err)
		}
		updates = updates[n:]
	}
	return nil
}

// step applies the leading updates that fall into one leaf, and returns their number. It
// returns 0 if it had to split first.
func (w *treeWriter) step(ctx context.Context, updates []proto.BTreeEntry) (int, error) {
	updates = updates[:min(len(updates), max(w.shape.Small/4, 1))]
	if w.root.Depth == proto.BTreeLeafDepth {
		entries := w.root.Entries
		if more := growth(entries, updates); more > 0 && len(entries)+more > w.shape.Small {
			return 0, w.deepen(ctx)
		}
		n, now, err := w.enter(ctx, sheep.InodeObject(w.v.ID), entries, updates)
		w.root.Entries = now
		return n, err
	}
	at := childOf(w.root.Children, uint64(updates[0].Index))
	if at == len(w.root.Children) {
		return w.extend(ctx, updates)
	}
	child := w.root.Children[at]
	updates = updates[:position(updates, uint64(child.Last)+1)]
	entries, err := w.tree.Leaf(ctx, child.ID)
	if err != nil {
		return 0, err
	}
	entries = between(entries, 0, uint64(child.Last)+1)
	if more := growth(entries, updates); more > 0 && len(entries)+more > w.limit() {
		return 0, w.split(ctx, at, entries, position(entries, uint64(updates[0].Index)))
	}
	n, _, err := w.enter(ctx, child.ID, entries, updates)
	return n, err
}

// limit returns how many entries a leaf may have.
func (w *treeWriter) limit() int {
	if len(w.root.Children) < w.shape.Wide {
		return w.shape.Small
	}
	return w.shape.Entries
}

// growth returns how many entries the updates would add.
func growth(entries, updates []proto.BTreeEntry) int {
	n := 0
	for _, u := range updates {
		if at := position(entries, uint64(u.Index)); u.VDI != 0 && (at == len(entries) || entries[at].Index != u.Index) {
			n++
		}
	}
	return n
}

// extend appends leading updates to the last leaf or to a new one, and returns their
// number. All updates lie beyond the last leaf.
func (w *treeWriter) extend(ctx context.Context, updates []proto.BTreeEntry) (int, error) {
	some := slices.DeleteFunc(slices.Clone(updates), func(u proto.BTreeEntry) bool { return u.VDI == 0 })
	if len(some) == 0 {
		return len(updates), nil
	}
	var entries []proto.BTreeEntry
	room, at := 0, len(w.root.Children)-1
	if at >= 0 {
		all, err := w.tree.Leaf(ctx, w.root.Children[at].ID)
		if err != nil {
			return 0, err
		}
		entries = between(all, 0, uint64(w.root.Children[at].Last)+1)
		if room = w.limit() - len(entries); room > 0 && len(entries) < len(all) {
			if err := w.shorten(ctx, w.root.Children[at].ID, len(entries)); err != nil {
				return 0, err
			}
		}
	}
	if room <= 0 {
		some = some[:min(len(some), w.limit())]
		last := some[len(some)-1].Index
		if err := w.grow(ctx, at, some, last); err != nil {
			return 0, err
		}
		return position(updates, uint64(last)+1), nil
	}
	some = some[:min(len(some), room)]
	if nodeSize(len(entries)+len(some)) > w.shape.Atomic {
		some = some[:1]
	}
	child := &w.root.Children[at]
	child.Last = some[len(some)-1].Index
	raised := binary.LittleEndian.AppendUint32(nil, child.Last)
	err := w.put(ctx, sheep.InodeObject(w.v.ID), proto.BTreeHeaderSize+uint32(at)*proto.BTreeChildSize, raised)
	if err != nil {
		return 0, err
	}
	if _, _, err = w.enter(ctx, child.ID, entries, some); err != nil {
		return 0, err
	}
	return position(updates, uint64(child.Last)+1), nil
}

// enter applies leading updates to the leaf id, which has room. It returns their number
// and the new entries of the leaf.
func (w *treeWriter) enter(ctx context.Context, id sheep.ObjectID, entries, updates []proto.BTreeEntry) (int, []proto.BTreeEntry, error) {
	more := growth(entries, updates)
	large := nodeSize(len(entries)+more) > w.shape.Atomic
	switch {
	case more == 0:
		now, err := w.replace(ctx, id, entries, updates)
		return len(updates), now, err
	case large && len(updates) > 1:
		return w.enter(ctx, id, entries, updates[:1])
	}
	now := mergeEntries(entries, updates)
	var err error
	if large {
		p := position(entries, uint64(updates[0].Index))
		old := proto.BTreeNode{Depth: proto.BTreeLeafDepth, Entries: entries}
		now = slices.Insert(slices.Clone(entries), p, updates[0])
		err = w.insert(ctx, id, old, p, p, proto.BTreeNode{Depth: proto.BTreeLeafDepth, Entries: updates[:1]})
	} else {
		node := proto.BTreeNode{Depth: proto.BTreeLeafDepth, Entries: now}
		err = w.put(ctx, id, 0, node.Append(nil))
	}
	if err != nil {
		return 0, entries, err
	}
	w.drop(entries, updates)
	return len(updates), now, nil
}

// replace changes existing entries in place.
func (w *treeWriter) replace(ctx context.Context, id sheep.ObjectID, entries, updates []proto.BTreeEntry) ([]proto.BTreeEntry, error) {
	now := slices.Clone(entries)
	from, to := len(now), 0
	for _, u := range updates {
		for at := position(now, uint64(u.Index)); at < len(now) && now[at].Index == u.Index; at++ {
			if now[at].VDI != u.VDI {
				now[at].VDI = u.VDI
				from, to = min(from, at), at+1
			}
		}
	}
	for at := from; at < to; {
		n := min(to-at, w.shape.Atomic/proto.BTreeEntrySize)
		b := proto.BTreeNode{Depth: proto.BTreeLeafDepth, Entries: now[at : at+n]}.Append(nil)[proto.BTreeHeaderSize:]
		if err := w.put(ctx, id, proto.BTreeHeaderSize+uint32(at)*proto.BTreeEntrySize, b); err != nil {
			return entries, err
		}
		at += n
	}
	w.drop(entries, updates)
	return now, nil
}

// drop records the entries that updates replace.
func (w *treeWriter) drop(entries, updates []proto.BTreeEntry) {
	for _, u := range updates {
		at := position(entries, uint64(u.Index))
		if at < len(entries) && entries[at].Index == u.Index && entries[at].VDI != 0 && entries[at].VDI != u.VDI {
			w.replaced = append(w.replaced, entries[at])
		}
	}
}

// mergeEntries returns entries with updates, each index once.
func mergeEntries(entries, updates []proto.BTreeEntry) []proto.BTreeEntry {
	now := make([]proto.BTreeEntry, 0, len(entries)+len(updates))
	for _, u := range updates {
		at := position(entries, uint64(u.Index))
		now = append(now, entries[:at]...)
		had := false
		for entries = entries[at:]; len(entries) > 0 && entries[0].Index == u.Index; entries = entries[1:] {
			had = true
		}
		if had || u.VDI != 0 {
			now = append(now, u)
		}
	}
	return dedup(append(now, entries...))
}

// dedup keeps the first of the entries with one index.
func dedup(entries []proto.BTreeEntry) []proto.BTreeEntry {
	return slices.CompactFunc(entries, func(a, b proto.BTreeEntry) bool { return a.Index == b.Index })
}

func nodeSize(entries int) int { return proto.BTreeHeaderSize + entries*proto.BTreeEntrySize }

// put writes p at offset off of a node, durably.
func (w *treeWriter) put(ctx context.Context, id sheep.ObjectID, off uint32, p []byte) error {
	if id.Kind() == sheep.KindInode {
		off += proto.MapOffset
	}
	return w.links.Write(ctx, w.v.Ref(id), &sheep.Write{Off: off, Data: p, Durable: true})
}

// EnterTree applies the encoded leaf p to the tree of v. It serves clients of C's sheep,
// which has no inbox. The caller must be the only writer of v. Released objects are not
// removed.
func EnterTree(ctx context.Context, links sheep.Objects, v sheep.VDI, p []byte) error {
	leaf, err := proto.DecodeBTreeNode(p)
	if err != nil {
		return err
	}
	_, err = UpdateTree(ctx, links, v, DefaultShape(), leaf.Entries)
	return err
}
