package command

import (
	"cmp"
	"context"
	"slices"
	"time"

	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/admin/trash"
	"sheepdog/sheep/base/units"
	"sheepdog/sheep/rpc/proto"
)

// A trashRow is a deleted VDI of the listing; its JSON form is fixed.
type trashRow struct {
	Name       string `json:"name"`
	SnapshotID uint32 `json:"snapshot_id"` // 0 for a working VDI
	Tag        string `json:"tag"`
	Size       uint64 `json:"size"`
	Used       uint64 `json:"used"`     // bytes of its own objects
	Shared     uint64 `json:"shared"`   // with snapshots and clones
	Deleted    int64  `json:"deleted"`  // seconds since 1970
	Until      int64  `json:"until"`    // latest expiry, in seconds since 1970
	Deletion   string `json:"deletion"` // distinguishes deletions of one name
	ID         string `json:"vdi_id"`   // hexadecimal
}

func newTrashRow(ctx context.Context, d *trash.Deletion) (trashRow, error) {
	h := &d.Header
	row := trashRow{
		Name: h.Name, Tag: h.Tag, Size: h.Size, Deleted: d.Removed.Unix(), Until: d.Until.Unix(),
		Deletion: d.ID(), ID: d.Key.ID.VDI().String(),
	}
	if h.Snapshot() {
		row.SnapshotID = h.SnapID
	}
	ids, err := d.Objects(ctx)
	for _, id := range ids {
		if id.VDI() == d.Key.ID.VDI() {
			row.Used += 1 << h.BlockShift
		} else {
			row.Shared += 1 << h.BlockShift
		}
	}
	return row, err
}

// vdiTrashList lists deleted VDIs that can be restored.
func vdiTrashList(ctx context.Context, s *session) error {
	t, err := s.openTrash(ctx)
	if err != nil {
		return err
	}
	rows := []trashRow{}
	if !s.opts.raw && !s.opts.json {
		s.print("  Name        Id    Size    Used  Shared  Deleted              Kept until           Deletion  Tag\n")
	}
	for _, d := range t.Deletions {
		if len(s.args) > 0 && !s.selects(d) {
			continue
		}
		row, err := newTrashRow(ctx, d)
		if err != nil {
			s.warn("Failed to read the map of %s, deletion %s: %s", row.Name, row.Deletion, remote.Text(err))
		}
		flag := " "
		if row.SnapshotID != 0 {
			flag = "s"
		}
		const minute = "2006-01-02 15:04:05"
		switch zone := s.app.env.Location; {
		case s.opts.json:
			rows = append(rows, row)
		case s.opts.raw:
			if flag == " " {
				flag = "="
			}
			s.print("%s %s %d %d %d %d %d %d %s %s\n", flag, escape(row.Name), row.SnapshotID, row.Size, row.Used, row.Shared,
				row.Deleted, row.Until, row.Deletion, row.Tag)
		default:
			s.print("%s %-8s %5d %7s %7s %7s  %s  %s  %s  %s\n", flag, row.Name, row.SnapshotID,
				units.Human(row.Size), units.Human(row.Used), units.Human(row.Shared),
				d.Removed.In(zone).Format(minute), d.Until.In(zone).Format(minute), row.Deletion, row.Tag)
		}
	}
	if s.opts.json {
		return s.writeJSON(rows)
	}
	return nil
}

// vdiTrashPurge frees the space of one deleted VDI, or without arguments of all.
func vdiTrashPurge(ctx context.Context, s *session) error {
	if len(s.args) == 0 {
		if s.opts.hasSnapshot {
			return badUsage("Please name the VDI whose snapshot is to be purged")
		}
		if !s.opts.force {
			if err := s.confirm("Nothing that was deleted can be restored after this.  Continue? [yes/no]: "); err != nil {
				return err
			}
		}
		return s.purgeAll(ctx)
	}
	t, err := s.openTrash(ctx)
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(t.Deletions, s.selects) {
		return s.notInTrash()
	}
	return s.purge(ctx, t, s.selects)
}

// purgeAll empties the trashes of all nodes.
func (s *session) purgeAll(ctx context.Context) error {
	if t, err := s.openTrash(ctx); err == nil { // nodes that answer are purged in any case
		if err := s.awaitReclaimed(ctx, t, func(*trash.Deletion) bool { return true }); err != nil {
			return err
		}
	}
	var failure error
	for _, n := range s.nodes.Nodes {
		entries, err := s.Trash(ctx, remote.Address(n), remote.Everything)
		if err == nil {
			keys := make([]proto.TrashKey, len(entries))
			for i, e := range entries {
				keys[i] = e.TrashKey
			}
			err = s.PurgeTrash(ctx, remote.Address(n), keys)
		}
		if err != nil {
			failure = failed(err, "Failed to empty the trash of %v: %s", n, remote.Text(err))
			s.warn("%v", failure)
		}
	}
	if failure != nil {
		return quiet(ExitSystem)
	}
	return nil
}

func (s *session) notInTrash() *failure {
	return fail(ExitFailure, "%s is not in the trash: see '%s vdi trash list'", s.describe(0), s.app.env.Program)
}

// vdiTrashRestore copies a deleted VDI into a new one. It first checks that all
// objects are still there.
func vdiTrashRestore(ctx context.Context, s *session) error {
	t, err := s.openTrash(ctx)
	if err != nil {
		return err
	}
	d, err := s.choose(t)
	if err != nil {
		return err
	}
	target := cmp.Or(s.arg(1), d.Header.Name)
	if err := checkName(target); err != nil {
		return err
	}
	if err := s.awaitReclaimed(ctx, t, func(other *trash.Deletion) bool { return other == d }); err != nil {
		return err
	}
	r, err := d.Prepare(ctx)
	if err != nil {
		return restoreFailed(t, d, err).and("Nothing was changed")
	}
	switch taken, err := s.isTaken(ctx, target); {
	case err != nil:
		return err
	case taken:
		return fail(ExitFailure, "Failed to create VDI %s: %v", target, proto.ResultVDIExists).
			and("Choose another name: '%s vdi trash restore %s@%s NEWNAME'", s.app.env.Program, d.Header.Name, d.ID())
	}
	id, err := s.createByDraft(ctx, target, &d.Header, remote.BodyLike(&d.Header, 0), func(draft *proto.InodeHeader) error {
		if err := s.refill(ctx, r, draft); err != nil {
			return restoreFailed(t, d, err)
		}
		return nil
	})
	if err == nil {
		s.printID(id, "VDI ID of the restored VDI: %x\n")
	}
	return err
}

// choose returns the latest deletion that the arguments select. A bare name never selects a
// snapshot, and selects nothing while a later deletion may be unreadable.
func (s *session) choose(t *trash.Trash) (*trash.Deletion, error) {
	snapshots := false
	for _, d := range t.Deletions {
		switch {
		case !s.selects(d):
		case d.Header.Name != s.name():
			return d, nil
		case d.Header.Snapshot() && !s.opts.hasSnapshot:
			snapshots = true
		case len(t.Unreadable) > 0:
			return nil, fail(ExitFailure, "That may be a later deletion of %s: to restore the one of %s, say %s@%s",
				s.name(), d.Removed.In(s.app.env.Location).Format(time.DateTime), s.name(), d.ID())
		default:
			return d, nil
		}
	}
	if snapshots {
		return nil, fail(ExitFailure, "Of %s only snapshots are in the trash: choose one with -s, see '%s vdi trash list'", s.name(), s.app.env.Program)
	}
	return nil, s.notInTrash()
}

// refill copies the objects of a deleted VDI into a draft, and flushes.
func (s *session) refill(ctx context.Context, r *trash.Restore, draft *proto.InodeHeader) error {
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
			return diskFailed(err, draft, "Failed to write object %v: %s")
		}
		return nil
	}
	bar := s.newProgress(s.app.env.Stderr, s.app.env.StderrWidth, r.Size(), units.Human)
	defer bar.finish()
	if err := r.Run(ctx, func(p []byte, at uint64) error { return written(disk.WriteAt(ctx, p, at, false)) }, bar.add); err != nil {
		return err
	}
	return written(disk.Close(ctx)) // which flushes
}
