package command

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"sheepdog/sheep/admin/archive"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/proto"
)

func restoreOptions() []option {
	return []option{
		archiveOption(),
		valued("", "backup", "choose the backup with this number (default: the newest)", func(o *options, s string) (err error) {
			o.farm.backup, err = parsePositive(s, "The number of a backup must be a positive integer")
			return err
		}),
	}
}

// restoreFromArchive creates a VDI from a backup. It never overwrites a VDI.
func restoreFromArchive(ctx context.Context, s *session) error {
	target := s.args[len(s.args)-1]
	if err := checkName(target); err != nil {
		return err
	}
	switch taken, err := s.isTaken(ctx, target); {
	case err != nil:
		return err
	case taken:
		return fail(ExitFailure, "VDI %s exists: give a new name as the second argument", target)
	}
	return s.useArchive(ctx, s.opts.farm.archive, false, func(repo *archive.Archive) error {
		b, err := s.chooseBackup(ctx, repo)
		if err != nil {
			return err
		}
		return s.restoreBackup(ctx, b, target)
	})
}

// chooseBackup returns the newest backup that matches --backup and -s. The user must not get
// an older state or another disk unawares. So a damaged candidate is an error, and so is one of
// another cluster if this cluster has made a matching backup too.
func (s *session) chooseBackup(ctx context.Context, repo *archive.Archive) (archive.Backup, error) {
	number, v := s.opts.farm.backup, s.opts.snapshot
	var newest archive.Backup
	for _, save := range slices.Backward(repo.Backups(s.name())) {
		if number != 0 && number != int64(save.Index) {
			continue
		}
		b, err := repo.OpenBackup(ctx, save)
		if err != nil && newest.Selection == nil {
			return b, fmt.Errorf("backup %d: %w", save.Index, err)
		}
		if err != nil || !v.Working() && v.ID != b.Header().SnapID && (v.Tag == "" || v.Tag != b.Header().Tag) {
			continue
		}
		newest = cmp.Or(newest, b)
		switch ours, err := b.MadeBy(ctx, s.Cluster); {
		case ours && b.Index != newest.Index:
			return b, fail(ExitFailure, "Backup %d of %s comes from another cluster, and backup %d from this one: choose with --backup",
				newest.Index, s.name(), b.Index)
		case ours || err != nil:
			return b, err
		}
	}
	if newest.Selection == nil {
		return newest, s.noBackup(s.opts.farm.archive)
	}
	return newest, nil
}

// restoreBackup creates the VDI target, which appears only when all its data
// has been verified and is durable.
func (s *session) restoreBackup(ctx context.Context, b archive.Backup, target string) error {
	h := b.Header()
	body := remote.BodyLike(h, 0)
	if s.opts.hasPolicy {
		body.Copies, body.CopyPolicy = s.opts.policy.Wire()
	}
	_, err := s.createByDraft(ctx, target, h, body, func(draft *proto.InodeHeader) error {
		bar := &archiveBar{s: s}
		defer bar.finish()
		return archiveFailed(ctx, s.opts.farm.archive, b.Fill(ctx, s.Cluster, draft, bar.report))
	})
	if err == nil {
		s.print("Restored backup %d of %s as %s\n", b.Index, h.Name, target)
	}
	return err
}
