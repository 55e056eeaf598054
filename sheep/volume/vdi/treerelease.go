package vdi

import (
	"context"
	"errors"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/base/wait"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/inode"
)

// An entry of a tree has no room for a reference, so hyper volumes have no ledgers. A
// gateway that releases an object reads the trees of the family instead, and removes the
// object if none names it. That may be repeated.
//
// A gateway drops its entry durably before it reads. So of two gateways that drop the last
// two entries, at least one finds none. A deletion drops all entries at once, with the name.
//
// A tree gets a shared entry only as a copy of its base. The base keeps the entry until the
// log has the new VDI, because it is frozen and plans run one at a time. So a gateway that
// finds no entry, and afterwards no new relative in the log, has missed none.

// releaseBatch is how many objects of a discard share one search of the family.
const releaseBatch = 64

// entriesOf returns the former entries of drops, which are in ascending order.
func entriesOf(drops []drop) inode.Entries {
	entries := make(inode.Entries, len(drops))
	for i, d := range drops {
		entries[i] = proto.BTreeEntry{Index: d.index, VDI: d.owner}
	}
	return entries
}

// releaseEntries removes the objects that the tree of v has dropped, unless a relative
// names them. It removes width objects at a time.
func (g *Guard) releaseEntries(ctx context.Context, v sheep.VDI, dropped inode.Entries, width int) error {
	unused, err := g.unreferenced(ctx, v, dropped)
	if err != nil || len(unused) == 0 {
		return err
	}
	family := g.familyOf(ctx, g.next, v)
	return wait.Each(unused, width, func(e proto.BTreeEntry) error {
		owner, ok := g.table.VDI(e.VDI)
		if !ok || rootOf(g.table, owner).ID != rootOf(g.table, v).ID {
			return nil // a client has written the entry, and there is no telling what it means
		}
		return ignoreMissing(g.next.Remove(ctx, trashed(owner, sheep.DataObject(e.VDI, e.Index), family)))
	})
}

// unreferenced returns the entries that no relative of v has.
func (g *Guard) unreferenced(ctx context.Context, v sheep.VDI, entries inode.Entries) (_ inode.Entries, err error) {
	read := map[sheep.VDIID]bool{v.ID: true}
	for synced := false; len(entries) > 0; synced = true {
		relatives := slices.DeleteFunc(descendants(g.table, rootOf(g.table, v).ID), func(r sheep.VDI) bool { return r.Deleted || read[r.ID] })
		if synced && len(relatives) == 0 {
			break
		}
		if i := slices.IndexFunc(relatives, func(r sheep.VDI) bool { return r.ID == entries[0].VDI }); i > 0 {
			relatives[0], relatives[i] = relatives[i], relatives[0] // the owner usually ends the search
		}
		for _, r := range relatives {
			if entries, err = g.notIn(ctx, r, entries); err != nil || len(entries) == 0 {
				return nil, err
			}
			read[r.ID] = true
		}
		if err := g.completeTable(ctx); err != nil {
			return nil, err
		}
	}
	return entries, nil
}

// notIn returns the entries that v lacks. A VDI without a name lacks all.
func (g *Guard) notIn(ctx context.Context, v sheep.VDI, entries inode.Entries) (inode.Entries, error) {
	switch h, err := inode.ReadHeader(ctx, g.next, v); {
	case errors.Is(err, sheep.ErrNoObject), err == nil && h.Deleted():
		return entries, nil
	case err != nil:
		return nil, err
	}
	return inode.NewTree(g.next, v).Lacks(ctx, entries)
}

// completeTable returns nil when the table has every VDI that existed before the call.
func (g *Guard) completeTable(ctx context.Context) error {
	if g.cfg.Sync != nil {
		if err := g.cfg.Sync(ctx); err != nil {
			return err
		}
	}
	return g.cfg.AllKnown(ctx)
}
