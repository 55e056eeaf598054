package vdi

import (
	"context"

	"sheepdog/sheep"
	"sheepdog/sheep/volume/inode"
)

// The reads of holdsData grow from the first size to the second, in bytes.
const (
	firstProbe = 4 << 10
	lastProbe  = 256 << 10
)

// reclaim releases the object ref of head v if it holds only zeroes. It does nothing for a
// hole or a shared object.
//
// The caller has exclusive access to ref. So a concurrent write either keeps the object
// alive, or finds it missing and creates it again.
func (g *Guard) reclaim(ctx context.Context, below sheep.Objects, v sheep.VDI, ref sheep.Ref, trimEnd uint32) error {
	if owner, err := g.mapped(ctx, v, ref.ID.Index()); err != nil || owner != v.ID {
		return err
	}
	// Data is most likely right behind a trimmed range, or at the start of the object.
	for _, r := range [][2]uint32{{0, firstProbe}, {trimEnd, ref.Size}, {firstProbe, trimEnd}} {
		if found, err := holdsData(ctx, below, ref, r[0], r[1]); found || err != nil {
			return ignoreMissing(err) // a discard needs only the inode, and may have been faster
		}
	}
	return g.Discard(ctx, sheep.Ref{ID: ref.ID, Caller: g.caller})
}

// holdsData reports whether a byte in [from, to) of the object is not zero.
func holdsData(ctx context.Context, below sheep.Objects, ref sheep.Ref, from, to uint32) (bool, error) {
	var buf []byte
	for from < to {
		if len(buf) < lastProbe {
			buf = make([]byte, max(firstProbe, 4*len(buf)))
		}
		p := buf[:min(uint32(len(buf)), to-from)]
		if err := below.Read(ctx, ref, p, from); err != nil {
			return false, err
		}
		if !inode.IsZero(p) {
			return true, nil
		}
		from += uint32(len(p))
	}
	return false, nil
}
