package command

import (
	"context"
	"math/rand/v2"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/admin/trash"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/blockdev"
)

// A restore builds its content in a VDI of its own, the draft, and publishes it in one step. A
// draft has a mark in its inode, so the next restore can delete one that a killed dog has left.

// draftSuffix turns the name of a VDI into the name of its draft. The name is fixed, so of two
// restores of one VDI at most one succeeds.
const draftSuffix = ".restore"

func draftName(target string) string {
	return target[:min(len(target), maxName-len(draftSuffix))] + draftSuffix
}

// isTaken reports whether a VDI has the name target. A restore that was killed may have
// created it, so isTaken then deletes the draft.
func (s *session) isTaken(ctx context.Context, target string) (bool, error) {
	switch _, err := s.Lookup(ctx, target, remote.Version{}); {
	case missing(err):
		return false, nil
	case err != nil:
		return false, openFailed(target, remote.Version{}, err)
	}
	return true, s.deleteLeftDraft(ctx, draftName(target))
}

// createDraft creates the draft for the VDI target, and returns its header.
func (s *session) createDraft(ctx context.Context, target string, body proto.VDIBody, mark proto.Draft) (*proto.InodeHeader, error) {
	name := draftName(target)
	if err := s.deleteLeftDraft(ctx, name); err != nil {
		return nil, also(err, "%s is in the way of the restore of %s", name, target)
	}
	id, err := s.NewVDI(ctx, name, body)
	if err != nil {
		f := failed(err, "Failed to create VDI %s: %s", name, remote.Text(err))
		if remote.Result(err) == proto.ResultVDIExists {
			f.and("A restore of %s needs that name for its draft", target)
		}
		return nil, f
	}
	if err := s.markDraft(ctx, id, mark); err != nil {
		return nil, err
	}
	return s.header(ctx, id)
}

func (s *session) markDraft(ctx context.Context, id sheep.VDIID, mark proto.Draft) error {
	return s.writeHeader(ctx, id, proto.DraftOffset, mark.Append(nil))
}

// openDraft opens a draft as a block device.
func (s *session) openDraft(ctx context.Context, h *proto.InodeHeader) (*blockdev.Disk, error) {
	disk, err := s.disk(ctx, h.Name, remote.Version{})
	if err == nil && disk.VDI().ID != h.VDI {
		return nil, fail(ExitFailure, "Another restore has taken %s over", h.Name)
	}
	return disk, err
}

// deleteLeftDraft deletes what an earlier restore has left under the name. In a cluster that
// locks it waits for a restore that is still writing.
func (s *session) deleteLeftDraft(ctx context.Context, name string) error {
	for _, v := range []remote.Version{{}, {ID: 1}} {
		id, err := s.Lookup(ctx, name, v)
		if missing(err) {
			continue
		}
		if err != nil {
			return openFailed(name, v, err)
		}
		h, err := s.header(ctx, id)
		if err != nil {
			return err
		}
		if !s.isDraft(ctx, h) {
			return nil
		}
		if err := s.deleteVDI(ctx, name, v, false); err != nil && !missing(err) {
			return err
		}
	}
	return nil
}

// isDraft tells a draft from a user's disk. The draft has no mark right after its creation, and
// neither has its successor after the snapshot. Both have no object of their own.
func (s *session) isDraft(ctx context.Context, h *proto.InodeHeader) bool {
	if _, marked := h.Draft(); marked {
		return true
	}
	if h.SnapID > 1 {
		parent, err := s.Header(ctx, h.Parent)
		if err != nil {
			return false
		}
		if _, marked := parent.Draft(); !marked {
			return false
		}
	}
	entries, err := s.Allocated(ctx, h)
	return err == nil && !h.Snapshot() && !slices.ContainsFunc(entries, func(e proto.BTreeEntry) bool { return e.VDI == h.VDI })
}

// deleteDraft deletes a draft, and its snapshot if there is one. It spares the draft of another
// restore that has taken the name over.
func (s *session) deleteDraft(ctx context.Context, h *proto.InodeHeader) error {
	if s.isDeleted(ctx, h.VDI) {
		return nil
	}
	for _, v := range []remote.Version{{}, {ID: h.SnapID}} {
		if err := s.deleteVDI(ctx, h.Name, v, false); err != nil && !missing(err) {
			return err
		}
	}
	return nil
}

// createByDraft creates target with the content of the VDI from. fill builds that in a draft,
// and target is a clone of the draft. So target is complete as soon as it exists. Under its
// own name it is the same disk as before.
func (s *session) createByDraft(ctx context.Context, target string, from *proto.InodeHeader, body proto.VDIBody, fill func(draft *proto.InodeHeader) error) (sheep.VDIID, error) {
	mark := proto.Draft{Disk: from.Disk()}
	if target != from.Name {
		mark.Disk = sheep.NewDiskID(rand.Uint64())
	}
	draft, err := s.createDraft(ctx, target, body, mark)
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
		if id, err = s.NewVDI(ctx, target, body); err != nil {
			err = failed(err, "Failed to create VDI %s: %s", target, remote.Text(err))
		}
	}
	left := s.deleteDraft(ctx, draft)
	switch {
	case err != nil:
		return 0, s.undone(ctx, draft.Name, left, err, draft.VDI, rest)
	case left != nil:
		return 0, fail(ExitFailure, "%s is restored", target).and("%s is left over: delete it (%v)", draft.Name, left)
	}
	return id, nil
}

// undone finishes a restore that failed with cause. The caller has tried to delete the
// partial VDI name, and left is the error of that. undone purges the VDIs in made from
// the trash, to give their space back.
func (s *session) undone(ctx context.Context, name string, left, cause error, made ...sheep.VDIID) error {
	f, ok := cause.(*failure)
	if !ok {
		f = failed(cause, "Failed to restore %s: %s", name, remote.Text(cause))
	}
	if left != nil {
		return f.and("%s is incomplete: delete it (%s)", name, remote.Text(left))
	}
	t, err := s.openTrash(ctx)
	if err == nil {
		err = s.purge(ctx, t, func(d *trash.Deletion) bool { return d.Header.Name == name && slices.Contains(made, d.Key.ID.VDI()) })
	}
	if err != nil {
		f.and("What had been restored is in the trash: %v", err)
	}
	return f.and("Nothing was changed")
}
