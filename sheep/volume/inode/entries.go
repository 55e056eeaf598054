package inode

import (
	"cmp"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
)

// Entries are the used slots of a map, plain or tree, by ascending index.
type Entries []proto.BTreeEntry

// Owner returns the VDI that owns the data object at index, or 0 for a hole.
func (m Entries) Owner(index uint32) sheep.VDIID {
	if at := position(m, uint64(index)); at < len(m) && m[at].Index == index {
		return m[at].VDI
	}
	return 0
}

// Diff returns the updates that turn m into to, by ascending index. An update without
// owner makes a hole.
func (m Entries) Diff(to Entries) []proto.BTreeEntry {
	var updates []proto.BTreeEntry
	for _, e := range to {
		if m.Owner(e.Index) != e.VDI {
			updates = append(updates, e)
		}
	}
	for _, e := range m {
		if to.Owner(e.Index) == 0 {
			updates = append(updates, proto.BTreeEntry{Index: e.Index})
		}
	}
	slices.SortFunc(updates, func(a, b proto.BTreeEntry) int { return cmp.Compare(a.Index, b.Index) })
	return updates
}
