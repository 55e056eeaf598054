package admin

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strconv"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/admin/trash"
	"sheepdog/sheep/rpc/order"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/blockdev"
)

// A restore builds its content in a VDI of its own, the draft, and publishes it in one step. A
// draft has a mark in its inode, so the next restore can delete one that a killed caller has
// left. Only that mark makes a draft: a volume of a user may have any name.

// draftName returns the nth choice for the name of target's draft, counted from 1.
func draftName(target string, n int) string {
	suffix := ".restore"
	if n > 1 {
		suffix += strconv.Itoa(n)
	}
	return target[:min(len(target), MaxName-len(suffix))] + suffix
}

// isTaken reports whether a volume has the name target. A restore that was killed may have
// created it, so isTaken then deletes the draft.
func (s *session) isTaken(ctx context.Context, target string) (bool, error) {
	switch _, err := s.rc.Lookup(ctx, target, remote.Version{}); {
	case notFound(err):
		return false, nil
	case err != nil:
		return false, openFailed(target, remote.Version{}, err)
	}
	_, err := s.freeDraftName(ctx, target)
	return true, err
}

// freeDraftName returns the first name for the draft of target that no user has taken. It deletes
// what an earlier restore has left under that name.
func (s *session) freeDraftName(ctx context.Context, target string) (string, error) {
	for n := 1; ; n++ {
		name := draftName(target, n)
		switch free, err := s.deleteLeftDraft(ctx, name); {
		case err != nil:
			return "", also(err, "%s is in the way of the restore of %s", name, target)
		case free:
			return name, nil
		}
	}
}

// createDraft creates the draft for the volume target, with the labels and the class of from. It is a
// clone of from if body has a base. Concurrent restores of one volume choose the same name,
// so at most one of them succeeds.
func (s *session) createDraft(ctx context.Context, target string, body proto.VDIBody, from *proto.InodeHeader, mark proto.Draft) (*proto.InodeHeader, error) {
	name, err := s.freeDraftName(ctx, target)
	if err != nil {
		return nil, err
	}
	labels, _ := from.Labels().With("", mirrorLabels...) // fewer labels always fit
	base, o := from, order.Create{Name: name, Labels: labels, Marks: mark.Append(nil)}
	if body.Base == 0 {
		base, o.Class = nil, s.classIfPresent(ctx, from.Class(), target)
	}
	id, err := s.rc.NewMarkedVDI(ctx, o, body, base)
	if err != nil {
		return nil, failed(err, "Failed to create VDI %s", name)
	}
	return s.header(ctx, id)
}

// classIfPresent returns the class if a node has it. A restore after a disaster must not fail for the lack of it.
func (s *session) classIfPresent(ctx context.Context, class sheep.Class, target string) sheep.Class {
	if class == "" {
		return ""
	}
	m, err := s.rc.Membership(ctx)
	if err == nil && !slices.ContainsFunc(m.Nodes, func(n sheep.Node) bool { return n.Class == class }) {
		s.warn("No node has the class %v, so %s goes to all drives: 'dog vdi move' changes that later", class, target)
		return ""
	}
	return class
}

func (s *session) markDraft(ctx context.Context, id sheep.VDIID, mark proto.Draft) error {
	return s.writeHeader(ctx, id, proto.DraftOffset, mark.Append(nil))
}

// openDraft opens a draft as a block device.
func (s *session) openDraft(ctx context.Context, h *proto.InodeHeader) (*blockdev.Disk, error) {
	disk, err := s.disk(ctx, h.Name, remote.Version{})
	if err == nil && disk.VDI().ID != h.VDI {
		return nil, Refuse(Failed, "Another restore has taken %s over", h.Name)
	}
	return disk, err
}

// deleteLeftDraft deletes a draft and its snapshot, and reports whether the name is free then. In
// a cluster that locks it waits for a restore that is still writing.
func (s *session) deleteLeftDraft(ctx context.Context, name string) (free bool, _ error) {
	for _, ref := range []Ref{{Name: name}, {Name: name, SnapshotID: 1}} {
		h, err := s.open(ctx, name, ref.version())
		if notFound(err) {
			continue
		}
		if err != nil || !s.isDraft(ctx, h) {
			return false, err
		}
		if err := s.deleteVDI(ctx, DeleteRequest{Ref: ref}); err != nil && !notFound(err) {
			return false, err
		}
	}
	return true, nil
}

// isDraft reports whether h has the mark, or is the unwritten successor that the snapshot of a
// draft leaves.
func (s *session) isDraft(ctx context.Context, h *proto.InodeHeader) bool {
	if _, marked := h.Draft(); marked || h.Snapshot() || h.Parent == 0 {
		return marked
	}
	parent, err := s.rc.Header(ctx, h.Parent)
	if err != nil || parent.Name != h.Name {
		return false
	}
	if _, marked := parent.Draft(); !marked {
		return false
	}
	written, _ := s.ownsObjects(ctx, h) // true after an error
	return !written
}

// deleteDraft deletes a draft, and its snapshot if there is one. It spares the draft of another
// restore that has taken the name over.
func (s *session) deleteDraft(ctx context.Context, h *proto.InodeHeader) error {
	if s.isDeleted(ctx, h.VDI) {
		return nil
	}
	for _, id := range []uint32{0, h.SnapID} {
		if err := s.deleteVDI(ctx, DeleteRequest{Ref: Ref{Name: h.Name, SnapshotID: id}}); err != nil && !notFound(err) {
			return err
		}
	}
	return nil
}

// createByDraft creates target with the content of the VDI from. fill builds that in a draft,
// and target is a clone of the draft. So target is complete as soon as it exists. Under its
// own name it is the same disk as before, unless that disk lives on under another name.
func (s *session) createByDraft(ctx context.Context, target string, from *proto.InodeHeader, body proto.VDIBody, fill func(draft *proto.InodeHeader) error) (sheep.VDIID, error) {
	mark := proto.Draft{Disk: from.Disk()}
	if target != from.Name || s.livesOn(ctx, from) {
		mark.Disk = sheep.NewDiskID(rand.Uint64())
	}
	draft, err := s.createDraft(ctx, target, body, from, mark)
	if err != nil {
		return 0, err
	}
	var id, rest sheep.VDIID // rest is the draft's working VDI after the snapshot
	err = fill(draft)
	ctx = context.WithoutCancel(ctx) // nothing is to be left half done
	if err == nil {
		rest, err = s.takeSnapshot(ctx, draft, "")
	}
	if err == nil {
		body.Base = draft.VDI
		if id, err = s.rc.NewVDI(ctx, target, body); err != nil {
			err = failed(err, "Failed to create VDI %s", target)
		}
	}
	left := s.deleteDraft(ctx, draft)
	switch {
	case err != nil:
		return 0, s.undone(ctx, draft.Name, left, err, draft.VDI, rest)
	case left != nil:
		return 0, Refuse(Failed, "%s is restored", target).and("%s is left over: delete it (%v)", draft.Name, left)
	}
	return id, nil
}

// livesOn reports whether a volume of another name may have the id of h, as after a rename.
// It reads one header for each name: that of the volume, or else of its first snapshot.
func (s *session) livesOn(ctx context.Context, h *proto.InodeHeader) bool {
	var q remote.Query // all, if the nodes have no catalog
	matches, _ := Volumes{s}.Search(ctx, SearchRequest{})
	for _, m := range slices.CompactFunc(matches, func(a, b Match) bool { return a.Name == b.Name }) {
		q.Only = append(q.Only, sheep.VDIID(m.ID))
	}
	all, err := s.rc.VDIs(ctx, q)
	if err != nil {
		return true
	}
	for v := range all {
		if v.Err == nil && h.Disk() != 0 && v.Header.Disk() == h.Disk() && v.Header.Name != h.Name {
			return true
		}
	}
	return false
}

// undone finishes a restore that failed with cause. The caller has tried to delete the
// partial VDI name, and left is the error of that. undone purges the VDIs in made from
// the trash, to give their space back.
func (s *session) undone(ctx context.Context, name string, left, cause error, made ...sheep.VDIID) error {
	f, ok := errors.AsType[*Error](cause)
	if !ok {
		f = failed(cause, "Failed to restore %s", name)
	}
	if left != nil {
		return f.and("%s is incomplete: delete it (%v)", name, left)
	}
	t, err := Trash{s}.load(ctx)
	if err == nil {
		err = Trash{s}.purge(ctx, t, func(d *trash.Deletion) bool { return d.Header.Name == name && slices.Contains(made, d.Key.ID.VDI()) })
	}
	if err != nil {
		f.and("What had been restored is in the trash: %v", err)
	}
	return f.and("Nothing was changed")
}

// refill copies the objects of a deleted VDI into a draft, and flushes.
func (s Trash) refill(ctx context.Context, r *trash.Restore, draft *proto.InodeHeader, progress Progress) error {
	release, err := s.lock(ctx, draft.Name, remote.Version{}, false)
	if err != nil {
		return err
	}
	defer release()
	disk, err := s.openDraft(ctx, draft)
	if err != nil {
		return err
	}
	written := func(err error) error {
		if err != nil {
			return diskFailed(err, draft, writeFailed)
		}
		return nil
	}
	if err := r.Run(ctx, func(p []byte, at uint64) error { return written(disk.WriteAt(ctx, p, at, false)) }, progress.meter(r.Size()).add); err != nil {
		return err
	}
	return written(disk.Close(ctx)) // which flushes
}
