package plans

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/volume/inode"
)

// A rollback or a restore turns the former head into a snapshot, which the client then
// deletes. C Sheepdog deletes the head first, so the next VDI gets its snapshot id. Scripts
// count on these ids.

// Renumber closes the gap that a deleted snapshot of the name has left: the n newest VDIs
// get the snapshot ids from first on. The error is sheep.ErrAgain, and nothing changes,
// unless exactly n VDIs have such an id or a higher one.
func (o *Operations) Renumber(ctx context.Context, name string, first uint32, n uint8) error {
	if name == "" || len(name) > maxName || first == 0 || n == 0 {
		return fmt.Errorf("%w: renumber %d VDIs of %q from %d", sheep.ErrInvalid, n, name, first)
	}
	_, err := o.plan(ctx, sheep.Scope{Name: name}, planRenumber, renumberPlan{Name: name, First: first, Count: n}.encode())
	return err
}

// executeRenumber runs planRenumber. It lowers the oldest id first, so the order of the
// VDIs holds after every write.
func (o *Operations) executeRenumber(ctx context.Context, t Task, p renumberPlan) (changes []sheep.VDIChange, err error) {
	newest := slices.DeleteFunc(o.named(p.Name), func(v sheep.VDI) bool { return v.SnapID < p.First })
	if len(newest) != int(p.Count) {
		return nil, fmt.Errorf("%w: %q has %d VDIs from snapshot id %d on", sheep.ErrAgain, p.Name, len(newest), p.First)
	}
	slices.SortFunc(newest, func(a, b sheep.VDI) int { return cmp.Compare(a.SnapID, b.SnapID) })
	var ids []sheep.VDIID
	for _, v := range newest {
		ids = append(ids, v.ID)
	}
	if err := t.Freeze(ctx, ids...); err != nil {
		return nil, err
	}
	for _, v := range newest { // the plan gives up here if an inode is away
		if _, err := o.readField(ctx, v, inode.SnapIDField, 4); err != nil {
			return nil, err
		}
	}
	if err := o.progress.Commit(ctx); err != nil {
		return nil, err
	}
	for i, v := range newest {
		v.SnapID = p.First + uint32(i)
		if err := inode.Write(ctx, o.next, v, inode.SnapIDField, binary.LittleEndian.AppendUint32(nil, v.SnapID)); err != nil {
			return changes, err
		}
		changes = append(changes, sheep.VDIChange{VDI: v})
	}
	return changes, nil
}

// renumberPlan is the payload of planRenumber.
//
//	u8 version, count · u32 first snapshot id · text name
type renumberPlan struct {
	Count uint8
	First uint32
	Name  string
}

func (p renumberPlan) encode() []byte {
	return appendText(binary.LittleEndian.AppendUint32([]byte{planVersion, p.Count}, p.First), p.Name)
}

func decodeRenumberPlan(b []byte) (renumberPlan, error) {
	d := newDecoder(b)
	p := renumberPlan{Count: d.U8(), First: d.U32(), Name: d.Text()}
	return p, d.end("renumber")
}
