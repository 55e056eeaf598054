package vdi

import (
	"context"
	"fmt"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/inode"
)

// The map of a hyper volume is a B-tree with its root in the inode. Clients change it in
// one of two ways. Ours write the changed entries to the inbox, a tree node that is never
// stored, and the owner updates the tree. Clients of C Sheepdog write the root and the
// leaves themselves, from a copy that may be stale. The Guard merges such a root where it
// can, and refuses one that would lose a leaf.

// inboxOffset is the offset in the inode under which a gateway forwards updates of a
// tree. A hyper volume has no references, so the offset is free.
const inboxOffset = proto.GRefOffset

// isInbox reports whether a write to id of v is to be entered into the tree.
func isInbox(v sheep.VDI, id sheep.ObjectID) bool {
	return v.Hyper && id.Kind() == sheep.KindBTree && id.Index() == proto.BTreeInbox
}

// writeInbox passes the leaf in w to the owner of v.
func (g *Guard) writeInbox(ctx context.Context, v sheep.VDI, w *sheep.Write) error {
	if w.Create || w.From != nil || w.Zero != 0 || w.Off != 0 {
		return fmt.Errorf("%w: VDI %v has no tree node %v", sheep.ErrInvalid, v.ID, uint32(proto.BTreeInbox))
	}
	return g.writeInode(ctx, v, v.Ref(sheep.InodeObject(v.ID)), &sheep.Write{Off: inboxOffset, Data: w.Data, Durable: true})
}

// enterTree checks the encoded leaf p and applies its entries to the tree of v. An entry
// without owner releases its object.
func (g *Guard) enterTree(ctx context.Context, v sheep.VDI, ref sheep.Ref, p []byte) error {
	leaf, err := proto.DecodeBTreeNode(p)
	if err != nil || leaf.Depth != proto.BTreeLeafDepth {
		return fmt.Errorf("%w: entries for the tree of VDI %v: %v", sheep.ErrInvalid, v.ID, err)
	}
	for i, e := range leaf.Entries {
		if e.VDI != v.ID && e.VDI != 0 || i > 0 && e.Index == leaf.Entries[i-1].Index {
			return fmt.Errorf("%w: entry %+v for the tree of VDI %v", sheep.ErrInvalid, e, v.ID)
		}
		if err := g.AwaitCreations(ctx, g.next, v.ID, e.Index, 1); err != nil {
			return err
		}
	}
	drops, err := g.changeTree(ctx, v, ref, func(treeLinks) ([]proto.BTreeEntry, error) { return leaf.Entries, nil })
	g.releaseAll(ctx, v.ID, drops)
	return err
}

// clearTree releases all objects of v. C's dog asks for that with zeroes over the whole
// map, before it deletes the VDI. A snapshot keeps its tree until that deletion.
func (g *Guard) clearTree(ctx context.Context, v sheep.VDI, ref sheep.Ref) error {
	if v.Snapshot {
		return nil
	}
	drops, err := g.changeTree(ctx, v, ref, func(links treeLinks) (updates []proto.BTreeEntry, err error) {
		for e, err := range inode.NewTree(links, v).InUse(ctx) {
			if err != nil {
				return nil, err
			}
			updates = append(updates, proto.BTreeEntry{Index: e.Index})
		}
		return updates, markEmptied(ctx, links, v)
	})
	g.releaseAll(ctx, v.ID, drops)
	return err
}

// changeTree applies the updates that fn returns, with exclusive access to the inode of
// v. It returns the shared objects that v has dropped, as changeMap does.
func (g *Guard) changeTree(ctx context.Context, v sheep.VDI, ref sheep.Ref, fn func(treeLinks) ([]proto.BTreeEntry, error)) (drops []drop, err error) {
	err = g.exclusive(ctx, ref.ID, func(g *Guard, below sheep.Objects) error {
		v, ok := g.table.VDI(v.ID)
		switch {
		case !ok:
			return sheep.ErrNoObject
		case v.Snapshot: // also a deleted one: the client goes on with the new head
			return sheep.ErrReadOnly
		case v.Deleted:
			return sheep.ErrNoVDI
		}
		updates, err := fn(treeLinks{inode: below, leaves: g.next})
		if err != nil {
			return err
		}
		drops, err = g.setEntries(ctx, below, v, updates, g.shape)
		return err
	})
	return drops, err
}

// setEntries applies updates to the tree of v, notifies the watchers, and removes the
// released objects that v owns. It returns the shared ones, also after an error. The
// caller has exclusive access to the inode.
func (g *Guard) setEntries(ctx context.Context, below sheep.Objects, v sheep.VDI, updates []proto.BTreeEntry, shape inode.Shape) ([]drop, error) {
	replaced, err := inode.UpdateTree(ctx, treeLinks{inode: below, leaves: g.next}, v, shape, updates)
	for rest := updates; len(rest) > 0 && err == nil; {
		n := 1
		for n < len(rest) && rest[n].Index == rest[n-1].Index+1 {
			n++
		}
		g.watchers.notifyEntries(v.ID, rest[:n])
		rest = rest[n:]
	}
	if err != nil {
		g.watchers.notify(v.ID, 0, nil, err)
	}
	var drops []drop
	for _, e := range replaced {
		drops = append(drops, drop{owner: e.VDI, index: e.Index})
	}
	return g.removeUnshared(ctx, below, v, drops), err
}

// treeLinks routes the requests of a tree update. The inode is held exclusively, so its
// requests bypass the gateway. Leaves go through the gateway, which orders them against
// readers.
type treeLinks struct {
	inode, leaves sheep.Objects
}

func (l treeLinks) of(id sheep.ObjectID) sheep.Objects {
	if id.Kind() == sheep.KindInode {
		return l.inode
	}
	return l.leaves
}

func (l treeLinks) Read(ctx context.Context, ref sheep.Ref, p []byte, off uint32) error {
	return l.of(ref.ID).Read(ctx, ref, p, off)
}

func (l treeLinks) Write(ctx context.Context, ref sheep.Ref, w *sheep.Write) error {
	return l.of(ref.ID).Write(ctx, ref, w)
}

func (l treeLinks) Remove(ctx context.Context, ref sheep.Ref) error {
	return l.of(ref.ID).Remove(ctx, ref)
}

// mergeRoot stores the root of a client that writes the tree itself. If both roots are
// leaves, it keeps the entries that the client has not seen. It refuses a root that
// lacks a stored leaf, whose objects would be lost. It returns what setEntries does.
func (g *Guard) mergeRoot(ctx context.Context, below sheep.Objects, v sheep.VDI, ref sheep.Ref, data []byte) ([]drop, error) {
	if v.Snapshot {
		return nil, sheep.ErrReadOnly
	}
	now, err := proto.DecodeBTreeNode(data)
	if err != nil {
		return nil, fmt.Errorf("%w: root of the tree of VDI %v: %w", sheep.ErrInvalid, v.ID, err)
	}
	stored, err := inode.NewTree(below, v).Root(ctx)
	if err != nil {
		return nil, err
	}
	if now.Depth == proto.BTreeLeafDepth && stored.Depth == proto.BTreeLeafDepth {
		// A shared entry that differs from the stored one is stale.
		updates := slices.DeleteFunc(stored.Changes(now.Entries), func(e proto.BTreeEntry) bool { return e.VDI != 0 && e.VDI != v.ID })
		shape := g.shape
		shape.Small = shape.Entries // the client expects the root to stay a leaf
		if len(stored.Entries) > 0 || proto.BTreeHeaderSize+len(now.Entries)*proto.BTreeEntrySize <= shape.Atomic {
			return g.setEntries(ctx, below, v, updates, shape)
		}
	}
	for _, c := range stored.Children {
		if !slices.ContainsFunc(now.Children, func(n proto.BTreeChild) bool { return n.ID == c.ID }) {
			return nil, fmt.Errorf("%w: the client's root of VDI %v is out of date, it lacks leaf %v", sheep.ErrInvalid, v.ID, c.ID)
		}
	}
	for _, c := range now.Children {
		if c.ID.Kind() != sheep.KindBTree || c.ID.VDI() != v.ID || c.ID.Index() == proto.BTreeInbox {
			return nil, fmt.Errorf("%w: %v is no leaf of VDI %v", sheep.ErrInvalid, c.ID, v.ID)
		}
	}
	err = below.Write(ctx, ref, &sheep.Write{Off: proto.MapOffset, Data: now.Append(nil), Durable: true})
	g.watchers.notify(v.ID, 0, nil, errMapUnknown)
	return nil, err
}

// createNode creates a leaf for a client that writes the tree itself. It refuses to
// replace a leaf in use: that client's root is stale.
func (g *Guard) createNode(ctx context.Context, v sheep.VDI, ref sheep.Ref, w *sheep.Write) error {
	if id := ref.ID; !v.Deleted {
		nodes, err := inode.NewTree(g.next, v).Nodes(ctx)
		if err == nil && slices.Contains(nodes, id) && g.next.Read(ctx, ref, make([]byte, 1), 0) == nil {
			return fmt.Errorf("%w: leaf %v exists, the client's tree is out of date", sheep.ErrInvalid, id)
		}
	}
	return g.writeNode(ctx, v, ref, w)
}

// writeNode writes a leaf for a client that writes the tree itself.
func (g *Guard) writeNode(ctx context.Context, v sheep.VDI, ref sheep.Ref, w *sheep.Write) error {
	err := g.next.Write(ctx, ref, w)
	g.watchers.notify(v.ID, 0, nil, errMapUnknown)
	return err
}
