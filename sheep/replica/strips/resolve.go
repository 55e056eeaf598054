package strips

import (
	"maps"
	"math/bits"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
)

// This file holds the primary's decisions. It has no I/O.

// A census is what the nodes have reported of one object. The holders come first.
type census []report

type report struct {
	node int
	proto.StripState
}

// newest returns the newest version that any strip has applied. A strip applies a version
// only when all strips of its term have it durably. So that version is decided.
func (c census) newest() (v sheep.StripVersion) {
	for _, r := range c {
		if r.Applied.After(v) {
			v = r.Applied
		}
	}
	return v
}

// lastTerm returns the latest term that any strip mentions.
func (c census) lastTerm() sheep.Term {
	last := c.newest()
	for _, r := range c {
		if r.Void.After(last) {
			last = r.Void
		}
		if n := len(r.Staged); n > 0 && r.Staged[n-1].Version.After(last) {
			last = r.Staged[n-1].Version
		}
	}
	return last.Term
}

// exists reports whether the object exists. If it does not, trash is where its strips go.
//
// A missing strip proves a removal only for an epoch after all that the other strips have
// seen. So a file that somebody has deleted takes no other strips with it.
//
// The file of a bad strip may have missed the confirmation of its creation, so that proves nothing.
//
// A removal in a healed cluster passes over a spare strip that awaits its purge. So a spare
// counts for nothing if more holders of that epoch lack their strips than the parity allows.
//
// A store that was set back may bring the strip of an object that was removed in the same epoch.
// It counts for nothing if more holders remember that removal than the parity allows.
func (c census) exists(parity uint8) (exists bool, trash sheep.FamilyID) {
	var seen, removed sheep.Epoch
	newest := c.newest()
	emptied := c.where(func(r *report) bool { return !r.Exists && r.Held >= r.Healed })
	for _, r := range c {
		switch {
		case !r.Exists:
			removed = max(removed, r.Written)
		case r.Void.After(newest) && !(r.Bad && r.Void.Seq == 0):
			return false, r.Trash
		case len(emptied) > int(parity) && r.Held < r.Healed && r.Written <= r.Healed:
		default:
			exists, seen = true, max(seen, r.Written, r.Held)
		}
	}
	dropped := c.where(func(r *report) bool { return r.Dropped && r.Written == seen })
	return exists && removed <= seen && len(dropped) <= int(parity), 0
}

// has reports whether the strip has all writes up to v, which some strip has applied.
func (r *report) has(v sheep.StripVersion) bool {
	switch {
	case !r.Exists || r.Bad:
		return false
	case r.Applied == v:
		return true
	case r.Applied == sheep.StripVersion{} && r.Void == v.Term.At(0):
		return v.Seq == 1 // the strip has missed only the confirmation of its creation
	}
	return slices.ContainsFunc(r.Staged, func(w sheep.StagedWrite) bool { return w.Version == v })
}

// current returns the strips that have version v, one for each index at most.
func (c census) current(v sheep.StripVersion, width int) (current census) {
	var taken uint32
	for _, r := range c {
		if r.has(v) && int(r.Index) < width && taken&(1<<r.Index) == 0 {
			taken |= 1 << r.Index
			current = append(current, r)
		}
	}
	return current
}

// sound returns the census without the damaged strips.
func (c census) sound() census {
	return slices.DeleteFunc(slices.Clone(c), func(r report) bool { return r.Damaged })
}

// nodes returns the node of each strip, as proto.StripMap has them.
func (c census) nodes(width int) []int {
	nodes := noNodes(width)
	for _, r := range c {
		nodes[r.Index] = r.node
	}
	return nodes
}

func noNodes(width int) []int { return slices.Repeat([]int{proto.NoNode}, width) }

// where returns the nodes whose reports match.
func (c census) where(match func(*report) bool) (nodes []int) {
	for i := range c {
		if match(&c[i]) {
			nodes = append(nodes, c[i].node)
		}
	}
	return nodes
}

// A patch is a range of all strips, and the content that it has in one version.
type patch struct {
	off, end uint32
	version  sheep.StripVersion
	strips   uint32 // a bit for each strip that has the version
}

// undecided returns the staged writes after version v, ascending.
func (c census) undecided(v sheep.StripVersion) []patch {
	writes := make(map[sheep.StripVersion]patch)
	for _, r := range c {
		for _, w := range r.Staged {
			if w.Version.After(v) {
				writes[w.Version] = patch{w.Off, w.Off + w.Len, w.Version, writes[w.Version].strips | 1<<r.Index}
			}
		}
	}
	return slices.SortedFunc(maps.Values(writes), func(a, b patch) int { return a.version.Compare(b.version) })
}

// mayUndoAnswered reports whether one of the writes rolls back although all holders may have answered
// it: a holder has crashed since, and a bad strip would have made up for that. The log counts the node
// of that strip as a survivor.
func (c census) mayUndoAnswered(writes []patch, d int, crashedSince func(sheep.Epoch) bool) bool {
	bad := len(c.where(func(r *report) bool { return r.Bad || r.Damaged }))
	return slices.ContainsFunc(writes, func(w patch) bool {
		have := bits.OnesCount32(w.strips)
		return have < d && have+bad >= d && crashedSince(w.version.Term.Epoch)
	})
}

// resolve returns the ranges in which the strips disagree, each with the content that it
// is to have. That is the newest of the ascending writes that d strips have, or else base.
// A durable write that was answered is at all strips, so it never rolls back.
func resolve(base patch, writes []patch, d int) (patches []patch) {
	var edges []uint32
	for _, w := range writes {
		edges = append(edges, w.off, w.end)
	}
	slices.Sort(edges)
	edges = slices.Compact(edges)
	for i := 1; i < len(edges); i++ {
		winner, torn := base, false
		for _, w := range writes {
			if w.off <= edges[i-1] && edges[i] <= w.end {
				torn = w.strips != base.strips
				if bits.OnesCount32(w.strips) >= d {
					winner = w
				}
			}
		}
		winner.off, winner.end = edges[i-1], edges[i]
		switch last := len(patches) - 1; {
		case !torn:
		case last >= 0 && patches[last].end == winner.off && patches[last].version == winner.version:
			patches[last].end = winner.end
		default:
			patches = append(patches, winner)
		}
	}
	return patches
}

// assign returns the node of each strip once every holder has one. A holder keeps the
// strip that it has. Another takes the index of its position if that is free, as C
// Sheepdog places strips, and else the lowest free index.
func assign(nodes, holders []int) []int {
	assigned := slices.Clone(nodes)
	for i, node := range nodes {
		if !slices.Contains(holders, node) {
			assigned[i] = proto.NoNode
		}
	}
	for position, node := range holders {
		if assigned[position] == proto.NoNode && !slices.Contains(assigned, node) {
			assigned[position] = node
		}
	}
	for _, node := range without(holders, assigned) {
		assigned[slices.Index(assigned, proto.NoNode)] = node
	}
	return assigned
}
