package vdi

import (
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/inode"
)

// ShapeTrees makes g split the nodes of trees as it would much larger ones: see
// treeShape.
func ShapeTrees(g *Guard, atomic, small, wide, entries, children int) {
	g.shape = inode.Shape{Atomic: atomic, Small: small, Wide: wide, Entries: entries, Children: children}
}

// LeafEntries is how many entries fill a leaf at first.
const LeafEntries = (64<<10 - proto.BTreeHeaderSize) / proto.BTreeEntrySize
