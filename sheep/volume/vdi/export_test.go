package vdi

import (
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/inode"
)

// The decoders of plans for the fuzz target.
func ReencodePlan(kind uint8, b []byte) ([]byte, error) {
	switch kind {
	case planNew:
		p, err := decodeNewPlan(b)
		return p.encode(), err
	case planDelete, planLookup:
		p, err := decodeDeletePlan(b)
		return p.encode(), err
	case planSnapshot, planInsert:
		p, err := decodeSnapshotPlan(b)
		return p.encode(), err
	case planReclaim:
		p, err := decodeReclaimPlan(b)
		return p.encode(), err
	case planRenumber:
		p, err := decodeRenumberPlan(b)
		return p.encode(), err
	case planAttr:
		p, err := decodeAttrPlan(b)
		return p.encode(), err
	}
	p, err := decodeResult(b)
	return p.encode(), err
}

// ShapeTrees makes g split the nodes of trees as it would much larger ones: see
// treeShape.
func ShapeTrees(g *Guard, atomic, small, wide, entries, children int) {
	g.shape = inode.Shape{Atomic: atomic, Small: small, Wide: wide, Entries: entries, Children: children}
}

// LeafEntries is how many entries fill a leaf at first.
const LeafEntries = (64<<10 - proto.BTreeHeaderSize) / proto.BTreeEntrySize

// The kinds of plans.
const (
	PlanAttr   = planAttr
	PlanDelete = planDelete
	PlanLookup = planLookup
	PlanNew    = planNew
)
