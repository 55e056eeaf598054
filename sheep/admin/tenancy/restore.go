package tenancy

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"slices"

	"sheepdog/sheep/admin"
)

// Trash lists the deletions of a name, or with an empty name all, the latest first.
func (s *Scope) Trash(ctx context.Context, name string) ([]admin.Deletion, error) {
	if err := s.Need(Viewer); err != nil {
		return nil, err
	}
	list, err := s.service.client.Trash().List(ctx, admin.Ref{Name: s.Space().Full(name)})
	return keep(s.Space(), list, func(d *admin.Deletion) *string { return &d.Name }), err
}

// An UndeleteRequest names a deletion in the trash, and the volume that it becomes.
type UndeleteRequest struct {
	Name, Deletion string
	To             string // empty means Name
	Progress       admin.Progress
}

// Undelete copies a deletion into a new volume.
func (s *Scope) Undelete(ctx context.Context, r UndeleteRequest) (admin.Volume, error) {
	r.To = cmp.Or(r.To, r.Name)
	deleted := s.deletion(r.Name, r.Deletion)
	c := change{"undelete", withDraft(&r.To), []any{"from", deleted.Name}, func(ctx context.Context, h holdings) (holdings, error) {
		list, err := s.service.client.Trash().List(ctx, deleted)
		if err == nil && len(list) == 0 {
			err = admin.Refuse(admin.NotFound, "%s is not in the trash", deleted.Name)
		}
		for _, d := range list {
			h = h.withVolume(r.To, d.Size)
		}
		return h, err
	}}
	return s.doVolume(ctx, c, func(ctx context.Context) (admin.Volume, error) {
		return s.service.client.Trash().Restore(ctx, admin.UndeleteRequest{Deleted: deleted, Name: r.To, Progress: r.Progress})
	})
}

func (s *Scope) deletion(name, deletion string) admin.Ref {
	return admin.Ref{Name: s.Space().Full(name + "@" + deletion)}
}

// withDraft returns the volumes of a restore: its target, and the draft in which package admin
// builds that. The quota then does not count both.
func withDraft(target *string) []*string {
	const suffix = ".restore"
	if len(*target) > admin.MaxName/2 { // the name of the draft may be cut
		return []*string{target}
	}
	return []*string{target, new(*target + suffix)}
}

// Purge frees the space of a deletion.
func (s *Scope) Purge(ctx context.Context, name, deletion string) error {
	deleted := s.deletion(name, deletion)
	c := change{"purge", []*string{&name}, []any{"deletion", deletion}, nil}
	return s.doOnly(ctx, c, func(ctx context.Context) error { return s.service.client.Trash().Purge(ctx, deleted) })
}

// Backups lists the backups of a volume. With an empty name it lists those of the principal's
// tenant, or of the volumes that no tenant has. The code is InUse while a backup writes there.
func (s *Scope) Backups(ctx context.Context, name string) ([]admin.Backup, error) {
	if err := s.Need(Viewer); err != nil {
		return nil, err
	}
	list, err := s.backups(ctx, s.Space().Full(name), true)
	return keep(s.Space(), list, func(b *admin.Backup) *string { return &b.Name }), err
}

func (s *Scope) backups(ctx context.Context, full string, short bool) (list []admin.Backup, _ error) {
	err := s.withArchive(ctx, archiveUse{cmp.Or(s.Tenant, Of(full)), reading, short}, func(b admin.Backups, location string) (err error) {
		list, err = b.List(ctx, location, full)
		if errors.Is(err, fs.ErrNotExist) && len(list) == 0 { // the first backup creates the archive
			return nil
		}
		return err
	})
	return list, err
}

// backup returns a backup of a volume.
func (s *Scope) backup(ctx context.Context, full string, number uint32, short bool) (admin.Backup, error) {
	list, err := s.backups(ctx, full, short)
	i := slices.IndexFunc(list, func(b admin.Backup) bool { return b.Number == number })
	if i < 0 {
		return admin.Backup{}, cmp.Or(err, error(admin.Refuse(admin.NotFound, "%s has no backup %d", full, number)))
	}
	return list[i], nil
}

// BackUp adds a backup of a volume or a snapshot. It ignores r.Archive. The backup of a volume
// needs room for a snapshot, which stays until the next backup.
func (s *Scope) BackUp(ctx context.Context, r admin.BackupRequest) (admin.BackupResult, error) {
	c := change{"backup", []*string{&r.Source.Name}, versionDetails(r.Source), func(_ context.Context, h holdings) (holdings, error) {
		if r.Source.IsSnapshot() {
			return h, nil
		}
		return h.withSnapshot(r.Source.Name, ""), nil
	}}
	return do(ctx, s, c, func(ctx context.Context) (result admin.BackupResult, _ error) {
		err := s.withArchive(ctx, archiveUse{tenant: Of(r.Source.Name), share: writing}, func(b admin.Backups, location string) (err error) {
			r.Archive = location
			result, err = b.Create(ctx, r)
			return err
		})
		return result, err
	})
}

// A RestoreRequest names a backup, and the volume that it becomes.
type RestoreRequest struct {
	Name     string
	Number   uint32
	To       string // empty means Name
	Progress admin.Progress
}

// Restore creates a volume from a backup.
func (s *Scope) Restore(ctx context.Context, r RestoreRequest) (admin.Volume, error) {
	r.To = cmp.Or(r.To, r.Name)
	c := change{"restore", append(withDraft(&r.To), &r.Name), []any{"from", s.Space().Full(r.Name), "backup", r.Number},
		func(ctx context.Context, h holdings) (holdings, error) {
			b, err := s.backup(ctx, r.Name, r.Number, false)
			return h.withVolume(r.To, b.Size), err
		}}
	return s.doVolume(ctx, c, func(ctx context.Context) (admin.Volume, error) {
		if _, err := s.backup(ctx, r.Name, r.Number, false); err != nil {
			return admin.Volume{}, err
		}
		var restored admin.Restored
		err := s.withArchive(ctx, archiveUse{tenant: Of(r.Name), share: reading}, func(b admin.Backups, location string) (err error) {
			restored, err = b.Restore(ctx, admin.RestoreRequest{
				Archive: location, Source: admin.Ref{Name: r.Name}, Number: r.Number, Name: r.To, Progress: r.Progress,
			})
			return err
		})
		return restored.Volume, err
	})
}

// DeleteBackup deletes a backup of a volume.
func (s *Scope) DeleteBackup(ctx context.Context, name string, number uint32) error {
	return s.doOnly(ctx, change{"delete-backup", []*string{&name}, []any{"backup", number}, nil}, func(ctx context.Context) error {
		if _, err := s.backup(ctx, name, number, true); err != nil {
			return err
		}
		return s.withArchive(ctx, archiveUse{Of(name), writing, true}, func(b admin.Backups, location string) error { return b.Delete(ctx, location, number) })
	})
}
