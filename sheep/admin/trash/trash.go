// Package trash lists, restores and purges deleted VDIs, as a client of the cluster.
//
// Each node keeps its own trash, with the copies that it held. An inode in the trash stands
// for a deleted VDI. Each object in its map is either in the trash of some node, or still in
// use by a snapshot or a clone.
//
// A restore gives every byte that the VDI had, or fails. Three rules make that so:
//
//   - A node keeps only a copy that is up to date when it is removed. So any copy will do.
//   - A deletion stamps the inode before it keeps it. A copy with another stamp than the
//     cluster's inode is left from an attempt that failed, and does not count.
//   - A client that empties the map before it deletes leaves a mark in the inode.
package trash

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/proto"
)

// width is how many requests are in flight at once.
const width = 16

// The conditions that callers tell apart.
var (
	ErrNoTrash  = errors.New("no trash: it is of another version")
	errNoAnswer = errors.New("no node tells what is in its trash")
	ErrEmptied  = errors.New("it was emptied before its deletion, so the trash lacks its data")
)

// A Trash merges the trash lists of all nodes. It loads the objects of a family on demand.
// It is not safe for concurrent use.
type Trash struct {
	Deletions  []*Deletion // the latest first
	Absent     []Failure   // the nodes that did not answer last time
	Unreadable []Failure   // the inodes that Deletions lacks

	cluster *remote.Cluster
	nodes   []sheep.Node
	copies  map[proto.TrashKey][]heldCopy // the newest first
	loaded  map[sheep.FamilyID]bool
}

// A Failure names a node or an object, and says why it cannot be read.
type Failure struct {
	What string
	Err  error
}

// A heldCopy is a copy of an object in the trash of a node.
type heldCopy struct {
	proto.TrashEntry
	addr string // of the node
}

// Open lists the deleted VDIs of the nodes.
func Open(ctx context.Context, c *remote.Cluster, nodes []sheep.Node) (*Trash, error) {
	t := &Trash{cluster: c, nodes: nodes, copies: make(map[proto.TrashKey][]heldCopy), loaded: make(map[sheep.FamilyID]bool)}
	keys, err := t.load(ctx, remote.Inodes)
	if err != nil {
		return nil, err
	}
	for _, key := range keys {
		switch d, err := t.open(ctx, key); {
		case err != nil:
			t.Unreadable = append(t.Unreadable, Failure{key.ID.String(), err})
		case d != nil:
			t.Deletions = append(t.Deletions, d)
		}
	}
	slices.SortFunc(t.Deletions, func(a, b *Deletion) int {
		return cmp.Or(cmp.Compare(b.kept[0].Epoch, a.kept[0].Epoch), b.Removed.Compare(a.Removed),
			cmp.Compare(a.Header.Name, b.Header.Name), cmp.Compare(b.Key.ID, a.Key.ID)) // a name's numbers grow
	})
	return t, nil
}

// load asks all nodes for the objects of a family, or with remote.Inodes for all inodes. It
// returns the keys that are new.
func (t *Trash) load(ctx context.Context, family sheep.FamilyID) (keys []proto.TrashKey, err error) {
	type answer struct {
		addr    string
		entries []proto.TrashEntry
		err     error
	}
	t.Absent = nil
	for a := range remote.Ordered(slices.Values(t.nodes), width, func(n sheep.Node) answer {
		a := answer{addr: remote.Address(n)}
		a.entries, a.err = t.cluster.Control().Trash(ctx, a.addr, family)
		return a
	}) {
		switch {
		case remote.Result(a.err) == proto.ResultInvalid || remote.Result(a.err) == proto.ResultVersion:
			return nil, fmt.Errorf("the sheep at %s has %w", a.addr, ErrNoTrash)
		case a.err != nil:
			t.Absent = append(t.Absent, Failure{a.addr, a.err})
		}
		for _, e := range a.entries {
			copies := t.copies[e.TrashKey]
			if len(copies) == 0 {
				keys = append(keys, e.TrashKey)
			}
			if !slices.ContainsFunc(copies, func(c heldCopy) bool { return c.addr == a.addr }) {
				copies = append(copies, heldCopy{e, a.addr})
				slices.SortStableFunc(copies, func(a, b heldCopy) int { return cmp.Compare(b.Epoch, a.Epoch) })
				t.copies[e.TrashKey] = copies
			}
		}
	}
	if len(t.Absent) == len(t.nodes) {
		return nil, errNoAnswer
	}
	t.loaded[family] = true
	return keys, nil
}

// Purge removes the deletions that purged selects from the nodes that answer. VDIs of one
// family share objects, so it keeps each object that another deletion still needs. If it
// cannot read the map of such a deletion, it removes nothing.
func (t *Trash) Purge(ctx context.Context, purged func(*Deletion) bool) error {
	families := make(map[sheep.FamilyID]bool)
	for _, d := range t.Deletions {
		if purged(d) {
			families[d.Key.Family] = true
		}
	}
	for family := range families {
		if _, err := t.load(ctx, family); err != nil {
			return err
		}
	}
	needed, err := t.needed(ctx, func(d *Deletion) bool { return families[d.Key.Family] && !purged(d) })
	if err != nil {
		return err
	}
	byNode := make(map[string][]proto.TrashKey)
	for key, copies := range t.copies {
		if !families[key.Family] || needed[key] {
			continue
		}
		for _, c := range copies {
			byNode[c.addr] = append(byNode[c.addr], key)
		}
	}
	for addr, keys := range byNode {
		if err := t.cluster.Control().PurgeTrash(ctx, addr, keys); err != nil {
			return fmt.Errorf("empty the trash of %s: %w", addr, err)
		}
	}
	return nil
}

// needed returns all objects that the restores of the chosen deletions would read.
func (t *Trash) needed(ctx context.Context, chosen func(*Deletion) bool) (map[proto.TrashKey]bool, error) {
	keys := make(map[proto.TrashKey]bool)
	for _, d := range t.Deletions {
		if !chosen(d) {
			continue
		}
		ids, err := d.needs(ctx)
		if err != nil {
			return nil, fmt.Errorf("read the map of %s, deletion %s, which may need the same objects: %w", d.Header.Name, d.ID(), err)
		}
		for _, id := range ids {
			keys[proto.TrashKey{Family: d.Key.Family, ID: id}] = true
		}
	}
	return keys, nil
}
