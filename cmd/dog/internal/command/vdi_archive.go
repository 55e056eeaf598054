package command

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"text/tabwriter"
	"time"

	"sheepdog/sheep/admin/archive"
)

// withBackups returns a command that calls run with the archive of its first argument.
func withBackups(run func(context.Context, *session, *archive.Archive) error) func(context.Context, *session) error {
	return func(ctx context.Context, s *session) error {
		return s.useArchive(ctx, s.args[0], false, func(repo *archive.Archive) error { return run(ctx, s, repo) })
	}
}

// A backupRow is one backup of a listing; its JSON form is fixed.
type backupRow struct {
	Backup     uint32    `json:"backup"`
	Name       string    `json:"name"`
	SnapshotID uint32    `json:"snapshot_id"`
	Tag        string    `json:"tag"`
	Size       uint64    `json:"size"`
	Used       uint64    `json:"used"`
	Time       time.Time `json:"time"` // of the snapshot
}

// vdiArchiveList lists backups. A damaged one does not hide the others.
func vdiArchiveList(ctx context.Context, s *session, repo *archive.Archive) error {
	rows := []backupRow{}
	damage := s.eachBackup(ctx, repo, func(b archive.Backup) error {
		h := b.Header()
		rows = append(rows, backupRow{b.Index, h.Name, h.SnapID, h.Tag, h.Size, b.Allocated(), s.time(h.SnapTime)})
		return nil
	})
	if s.opts.json {
		return errors.Join(damage, s.writeJSON(rows))
	}
	table := tabwriter.NewWriter(s.out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "Backup\tName\tSize\tUsed\tSnapshot time\tId\tTag")
	for _, r := range rows {
		fmt.Fprint(table, sprintf("%d\t%s\t%s\t%s\t%s\t%d\t%s\n", r.Backup, r.Name, s.size(r.Size), s.size(r.Used), r.Time.Format(time.DateTime), r.SnapshotID, r.Tag))
	}
	return errors.Join(damage, table.Flush())
}

// eachBackup calls f for the backups of the VDI in the second argument, or for all. It
// reports a damaged backup, goes on, and fails in the end.
func (s *session) eachBackup(ctx context.Context, repo *archive.Archive, f func(archive.Backup) error) (damage error) {
	for _, save := range repo.Backups(s.arg(1)) {
		b, err := repo.OpenBackup(ctx, save)
		if err == nil {
			err = f(b)
		}
		switch {
		case errors.Is(err, archive.ErrDamaged):
			s.warn("Backup %d of %s: %v", save.Index, save.Tag, err)
			damage = fail(ExitSystem, "'%s vdi backup' replaces the damaged data that its snapshot has", s.app.env.Program)
		case err != nil:
			return err
		}
	}
	return damage
}

// vdiArchiveVerify checks backups against their digests. Finding none is a failure, so
// that a misspelt name does not read as good news.
func vdiArchiveVerify(ctx context.Context, s *session, repo *archive.Archive) error {
	if len(repo.Backups(s.arg(1))) == 0 {
		return s.noBackup(s.args[0])
	}
	return s.eachBackup(ctx, repo, func(b archive.Backup) error {
		if err := s.verifySaved(ctx, b.Selection); err != nil {
			return err
		}
		s.print("Backup %d of %s is intact\n", b.Index, b.Tag)
		return nil
	})
}

// vdiArchiveDelete deletes backups by their numbers.
func vdiArchiveDelete(ctx context.Context, s *session, repo *archive.Archive) error {
	byNumber := make(map[string]archive.Save)
	for _, save := range repo.Backups("") {
		byNumber[strconv.Itoa(int(save.Index))] = save
	}
	var chosen []archive.Save
	for _, number := range s.args[1:] {
		save, ok := byNumber[number]
		if !ok {
			return s.noBackup(s.args[0])
		}
		chosen = append(chosen, save)
	}
	return repo.Prune(ctx, chosen...)
}

func (s *session) noBackup(location string) error {
	return fail(ExitMissing, "No such backup: see '%s vdi archive list %s'", s.app.env.Program, location)
}
