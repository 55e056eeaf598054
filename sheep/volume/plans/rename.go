package plans

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/order"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/inode"
)

// C Sheepdog looks for a name among the numbers that follow its hash. So a rename moves the head
// and each snapshot to such a number. The new inode takes over the map and its references
// unchanged, so no count changes and no data moves. Its parent is the old VDI, which counts as
// deleted and keeps its objects.
//
// The old inode also keeps its map. A gateway with an older table then still finds the references.
//
// The plan writes the new inodes without names, and copies the attributes. Then it commits. It
// freezes the old head before the new one gets its name, and clears the old names last. So even
// if the cluster loses its log in between, each VDI has a name, and no two heads share an object.

// A move is one VDI under its old and its new number.
type move struct {
	from, to       sheep.VDI
	named, unnamed bool // to has its name; from has lost its name
}

// executeRename runs planRename.
func (o *Operations) executeRename(ctx context.Context, t Task, r *order.Rename, time uint64) (planResult, []sheep.VDIChange, error) {
	if err := o.awaitAll(ctx); err != nil {
		return planResult{}, nil, err
	}
	moves := o.frozenMoves(t, r)
	if len(moves) == 0 {
		done, err := o.renamedBefore(ctx, r)
		if done.ID != 0 || err != nil {
			return planResult{VDI: done.ID}, nil, err
		}
		if moves, err = o.newMoves(ctx, r); err != nil {
			return planResult{}, nil, err
		}
	}
	var ids []sheep.VDIID
	for _, m := range moves {
		ids = append(ids, m.from.ID, m.to.ID)
	}
	if err := t.Freeze(ctx, ids...); err != nil {
		return planResult{}, nil, err
	}
	var err error
	if !t.Committed {
		err = o.stageRename(ctx, moves)
	}
	if err == nil {
		err = o.switchNames(ctx, moves, time)
	}
	if err != nil {
		return planResult{}, changesOf(moves), fmt.Errorf("rename %q: %w", r.From, err)
	}
	o.progress.Uncommit() // the rest may leak
	for _, m := range moves {
		if err := o.guard.RemoveMoved(ctx, m.from); err != nil {
			o.cfg.Log.Warn("a renamed volume has left objects behind, they leak", "vdi", m.from.ID, "err", err)
			break
		}
	}
	return planResult{VDI: moves[len(moves)-1].to.ID}, changesOf(moves), nil
}

// renamedBefore returns the volume if it has the new name already, and the zero VDI if that name
// is free.
func (o *Operations) renamedBefore(ctx context.Context, r *order.Rename) (sheep.VDI, error) {
	if len(o.named(r.To)) == 0 {
		return sheep.VDI{}, nil
	}
	v, h, err := o.findHeader(ctx, query{Name: r.To}, 0)
	if errors.Is(err, sheep.ErrNoVDI) {
		return sheep.VDI{}, fmt.Errorf("a deleted volume has left snapshots under the name %q: %w", r.To, sheep.ErrVDIExists)
	} else if err != nil {
		return sheep.VDI{}, err
	}
	if _, err := o.find(ctx, query{Name: r.From}, 0); !errors.Is(err, sheep.ErrNoVDI) || h.Profile().FormerNames[0] != firstNumber(r.From) {
		return sheep.VDI{}, cmp.Or(err, fmt.Errorf("VDI %q: %w", r.To, sheep.ErrVDIExists))
	}
	return v, nil
}

// newMoves chooses the VDIs of the volume and their new numbers, the head last. The snapshots of a
// deleted namesake keep their name.
func (o *Operations) newMoves(ctx context.Context, r *order.Rename) (moves []move, err error) {
	head, h, err := o.findHeader(ctx, query{Name: r.From}, 0)
	if err != nil {
		return nil, err
	}
	var old []sheep.VDI
	size := 0
	for _, v := range o.named(r.From) {
		other, err := inode.ReadHeader(ctx, o.next, v)
		if err != nil {
			return nil, err
		}
		if v.Snapshot = v.ID != head.ID; h.Disk() == 0 || other.Disk() == h.Disk() {
			old, size = append(old, v), size+2*changeSize+len(r.From)+len(r.To)+len(v.Labels)+4*len(v.Policy.Class)
		}
	}
	if size > maxChanges {
		return nil, fmt.Errorf("%w: %q has too many snapshots for a rename: delete some", sheep.ErrInvalid, r.From)
	}
	var numbers []sheep.VDIID
	for range old {
		id, err := o.freeNumber(r.To, numbers...)
		if err != nil {
			return nil, err
		}
		numbers = append(numbers, id)
	}
	moves = o.pair(r, old, numbers)
	return moves, o.checkUnused(moves) // before the freeze disturbs a client
}

// frozenMoves returns the moves of an earlier execution, if that has come as far as the freeze.
// Starting nodes may have put the new inodes into the table, and may have taken the old names out.
func (o *Operations) frozenMoves(t Task, r *order.Rename) []move {
	var old []sheep.VDI
	var numbers []sheep.VDIID
	for _, id := range t.Frozen {
		v, known := o.dir.VDI(id)
		if parent, _ := o.dir.VDI(v.Parent); !known || slices.Contains(t.Frozen, v.Parent) && parent.SnapID == v.SnapID {
			numbers = append(numbers, id)
		} else {
			old = append(old, v)
		}
	}
	if len(old) != len(numbers) {
		return nil // no execution of this plan has frozen these
	}
	return o.pair(r, old, numbers)
}

// pair gives the later VDIs the later numbers, as C Sheepdog expects.
func (o *Operations) pair(r *order.Rename, old []sheep.VDI, numbers []sheep.VDIID) (moves []move) {
	start := o.searchStart(r.To)
	slices.SortFunc(numbers, func(a, b sheep.VDIID) int { return cmp.Compare(a-start, b-start) })
	slices.SortFunc(old, func(a, b sheep.VDI) int { return cmp.Or(cmp.Compare(a.SnapID, b.SnapID), cmp.Compare(a.ID, b.ID)) })
	for i, from := range old {
		from.Name, from.Deleted, from.Snapshot = r.From, false, i < len(old)-1
		to := from
		to.ID, to.Name, to.Parent = numbers[i], r.To, from.ID
		moves = append(moves, move{from: from, to: to})
	}
	return moves
}

// checkUnused refuses a volume that a client has. That client would lose it.
func (o *Operations) checkUnused(moves []move) error {
	name := moves[0].from.Name
	if holders := o.cfg.Holders(name); len(holders) > 0 {
		return fmt.Errorf("%w: %v has %q attached; stop that client, or see 'dog vdi attachments'", sheep.ErrVDILocked, holders[0], name)
	}
	for _, m := range moves {
		if state := o.dir.LockOf(m.from.ID).State; state == sheep.Exclusive || state == sheep.Shared {
			return fmt.Errorf("%w: a client has VDI %v of %q open; see 'dog vdi lock list'", sheep.ErrVDILocked, m.from.ID, name)
		}
	}
	return nil
}

// stageRename does all that may be given up, and commits.
func (o *Operations) stageRename(ctx context.Context, moves []move) error {
	if err := o.checkUnused(moves); err != nil {
		return err
	}
	for _, m := range moves {
		if err := o.copyInode(ctx, m); err != nil {
			return err
		}
	}
	if err := o.copyAttrs(ctx, moves); err != nil {
		return err
	}
	return o.progress.Commit(ctx)
}

// copyInode writes the new inode without its name, and the saved VM state.
func (o *Operations) copyInode(ctx context.Context, m move) error {
	h, err := inode.ReadHeader(ctx, o.next, m.from)
	if err != nil {
		return err
	}
	profile := h.Profile()
	copy(profile.FormerNames[1:], profile.FormerNames[:])
	profile.FormerNames[0] = firstNumber(m.from.Name)
	clear(h.Unused[proto.ProfileOffset-inode.UnusedField:]) // what lies behind the profile is about the old number
	h.SetProfile(profile)
	h.SetClass(m.to.Policy.Class)
	h.Name, h.VDI, h.Parent, h.BTreeCounter = "", m.to.ID, m.from.ID, 0
	if m.from.Snapshot {
		h.SnapTime = cmp.Or(h.SnapTime, h.CreateTime) // a crash may have left it without
	}
	if err := createInode(ctx, o.next, m.to, h); err != nil {
		return err
	}
	return o.guard.MoveContent(ctx, m.from, m.to, h.VMStateSize)
}

// switchNames makes the writes after the commit. It records in moves how far it has come.
func (o *Operations) switchNames(ctx context.Context, moves []move, time uint64) error {
	for i := range moves {
		m := &moves[i]
		h, err := inode.ReadHeader(ctx, o.next, m.to)
		if err == nil && !m.from.Snapshot {
			err = o.writeCommitted(ctx, m.from, inode.SnapTimeField, binary.LittleEndian.AppendUint64(nil, time))
		}
		if err != nil {
			return err
		}
		label := proto.Label(m.to.Name)
		if err := o.writeCommitted(ctx, m.to, inode.NameField, label[:]); err != nil {
			return err
		}
		m.named, m.from.Snapshot, m.to.Labels = true, true, h.Profile().Labels
	}
	for i := range moves {
		if err := o.writeCommitted(ctx, moves[i].from, inode.NameField, make([]byte, proto.LabelSize)); err != nil {
			return err
		}
		moves[i].unnamed = true
	}
	return nil
}

// changesOf returns what the inodes say. A new inode without its name counts as a deleted VDI.
func changesOf(moves []move) (changes []sheep.VDIChange) {
	for _, m := range moves {
		if !m.named {
			changes = append(changes, sheep.VDIChange{VDI: deleted(m.to)})
			continue
		}
		if m.unnamed {
			m.from = deleted(m.from)
		}
		changes = append(changes, sheep.VDIChange{VDI: m.from}, sheep.VDIChange{VDI: m.to, RenamedFrom: moves[0].from.Name})
	}
	return changes
}
