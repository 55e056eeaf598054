package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/archive"
	"sheepdog/sheep/admin/archive/storage"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/base/atomicfile"
	"sheepdog/sheep/rpc/proto"
)

// Backups copies snapshots out of the cluster and back: as streams, or in archives.
//
// An archive is a directory, FILE.zip, or s3://BUCKET[/PREFIX]. It holds backups of single
// volumes, and saves of whole clusters. The calls that only look at an archive contact no node.
type Backups struct {
	*session
	keyFile string
}

// Backups returns the calls on streams and archives.
func (c *Client) Backups() Backups { return Backups{session: c.s} }

// WithKey returns the calls on archives that are encrypted with the key in a file. They encrypt a new
// archive, and refuse a plain one. An empty name stands for plain archives.
func (s Backups) WithKey(file string) Backups { return Backups{s.session, file} }

// A Backup is one snapshot in an archive.
type Backup struct {
	Number uint32 `json:"backup"`
	Ref
	Disk sheep.DiskID `json:"-"` // the id of the volume; 0 if it has none
	Size uint64       `json:"size"`
	Used uint64       `json:"used"`
	Time time.Time    `json:"time"` // of the snapshot

	Owner string `json:"-"` // of the BackupRequest; only List and Verify set it
}

func newBackup(b archive.Backup) Backup {
	h := b.Header()
	return Backup{b.Index, Ref{h.Name, h.SnapID, h.Tag}, h.Disk(), h.Size, b.Allocated(), wireStamp(h.SnapTime), ""}
}

// List lists the backups of a volume, or with an empty name those of all. After damage it returns
// the intact ones with the error.
func (s Backups) List(ctx context.Context, location, name string) (list []Backup, err error) {
	err = s.useArchive(ctx, location, false, func(repo *archive.Archive) (err error) {
		list, err = s.intact(ctx, repo, name, func(archive.Backup) error { return nil })
		return err
	})
	return list, err
}

// Verify is List that also checks all data against its digests. Finding no backup is an error, so
// that a misspelt name does not read as good news. progress starts anew for each backup.
func (s Backups) Verify(ctx context.Context, location, name string, progress Progress) (list []Backup, err error) {
	err = s.useArchive(ctx, location, false, func(repo *archive.Archive) (err error) {
		if len(repo.Backups(name)) == 0 {
			return noBackup(location)
		}
		list, err = s.intact(ctx, repo, name, func(b archive.Backup) error { return b.Verify(ctx, archive.Progress(progress)) })
		return err
	})
	return list, err
}

// intact returns the backups that pass check. It warns of a damaged one, continues, and fails in
// the end.
func (s Backups) intact(ctx context.Context, repo *archive.Archive, name string, check func(archive.Backup) error) (list []Backup, damage error) {
	list = []Backup{}
	for _, save := range repo.Backups(name) {
		b, err := repo.OpenBackup(ctx, save)
		if err == nil {
			err = check(b)
		}
		switch {
		case errors.Is(err, archive.ErrDamaged):
			s.warn("Backup %d of %s: %v", save.Index, save.Tag, err)
			damage = Refuse(External, "'dog vdi backup' replaces the damaged data that its snapshot has").because(err)
		case err != nil:
			return list, err
		default:
			settings, _ := b.Settings(ctx) // without them the backup is nobody's, and no owner deletes it
			found := newBackup(b)
			found.Owner = settings.Owner
			list = append(list, found)
		}
	}
	return list, damage
}

// Delete deletes backups by their numbers. If one does not exist, the code is NotFound and Delete
// changes nothing.
func (s Backups) Delete(ctx context.Context, location string, numbers ...uint32) error {
	return s.useArchive(ctx, location, false, func(repo *archive.Archive) error {
		all := repo.Backups("")
		var chosen []archive.Save
		for _, number := range numbers {
			i := slices.IndexFunc(all, func(save archive.Save) bool { return save.Index == number })
			if i < 0 {
				return noBackup(location)
			}
			chosen = append(chosen, all[i])
		}
		return repo.Prune(ctx, chosen...)
	})
}

// ErrNoBackup says that an archive lacks the requested backup.
var ErrNoBackup = errors.New("no such backup")

func noBackup(location string) error {
	return Refuse(NotFound, "No such backup: see 'dog vdi archive list %s'", location).because(ErrNoBackup)
}

// CreateKey writes a new key for archives to a file, which must not exist, and returns its public name.
// The file is one of age, so age-keygen makes such keys too.
func (Backups) CreateKey(file string) (public string, _ error) {
	key, err := archive.NewKey()
	if err == nil {
		err = createSecret(file, key.File())
	}
	switch {
	case errors.Is(err, fs.ErrExist):
		return "", Refuse(Exists, "%s exists, and an archive may need it: choose another file", file)
	case err != nil:
		return "", Refuse(External, "Failed to write the key: %v", err).because(err)
	}
	return key.Public(), nil
}

// createSecret durably creates a file that only its owner can read.
func createSecret(path string, content []byte) error {
	f, err := os.CreateTemp(filepath.Dir(path), ".key-")
	if err != nil {
		return err
	}
	defer f.Close()
	if _, err := f.Write(content); err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}
	return atomicfile.Create(f, path)
}

// Keys returns the public names of the keys that open an archive. A plain one has none.
func (s Backups) Keys(ctx context.Context, location string) (public []string, err error) {
	err = s.useArchive(ctx, location, false, func(repo *archive.Archive) error {
		public = append([]string{}, repo.Keys()...)
		return nil
	})
	return public, err
}

// AddKey lets the key in another file open an archive too, and returns its public name.
func (s Backups) AddKey(ctx context.Context, location, file string) (public string, _ error) {
	key, err := readKey(file)
	if err != nil {
		return "", err
	}
	return key.Public(), s.useArchive(ctx, location, false, func(repo *archive.Archive) error { return repo.AddKey(ctx, key) })
}

// RemoveKey takes the access to an archive from the key with a public name. It cannot remove the key of s.
func (s Backups) RemoveKey(ctx context.Context, location, public string) error {
	return s.useArchive(ctx, location, false, func(repo *archive.Archive) error {
		err := repo.RemoveKey(ctx, public)
		if errors.Is(err, archive.ErrNoSuchKey) {
			return Refuse(NotFound, "The archive has no such key: see 'dog vdi archive keys %s'", location).because(err)
		}
		return err
	})
}

func readKey(file string) (key *archive.Key, _ error) {
	f, err := os.Open(file)
	if err == nil {
		defer f.Close()
		key, err = archive.ParseKey(f)
	}
	if err != nil {
		return nil, Refuse(Invalid, "Failed to read the archive's key %s: %v", file, err)
	}
	return key, nil
}

func (s *session) location(name string) storage.Location {
	return storage.Location{Name: name, Getenv: s.cfg.Getenv}
}

// openArchive opens the archive that the user has named. With create it makes a missing
// directory or file, but never a bucket. The caller closes the archive.
func (s Backups) openArchive(ctx context.Context, location string, create bool) (_ *archive.Archive, err error) {
	var key *archive.Key
	if s.keyFile != "" {
		if key, err = readKey(s.keyFile); err != nil {
			return nil, err
		}
	}
	files, err := s.location(location).Open(create)
	if err != nil {
		return nil, err
	}
	return archive.Open(ctx, files, key)
}

// useArchive calls use with an open archive. Its failures name the archive.
func (s Backups) useArchive(ctx context.Context, location string, create bool, use func(*archive.Archive) error) error {
	repo, err := s.openArchive(ctx, location, create)
	if err == nil {
		defer repo.Close()
		err = use(repo)
	}
	return archiveFailed(ctx, location, err)
}

// archiveFailed turns an error of an archive into an *Error. err may be nil.
func archiveFailed(ctx context.Context, location string, err error) error {
	switch _, worded := errors.AsType[*Error](err); {
	case err == nil || worded:
		return err
	case ctx.Err() != nil:
		return interrupted()
	}
	return Refuse(External, "%s: %v", location, err).because(err)
}

// A RestoreRequest chooses a backup, and describes the volume that it becomes.
type RestoreRequest struct {
	Archive    string
	Source     Ref          // the volume, and perhaps the snapshot, that was backed up
	Number     uint32       // of the backup; 0 means the newest
	Name       string       // of the new volume; empty means that of Source
	Redundancy sheep.Policy // zero means that of the backup
	Salvage    bool         // take what is intact of a damaged backup
	Progress   Progress
}

// A Restored is the result of Restore.
type Restored struct {
	Backup Backup `json:"backup"`
	Volume Volume `json:"volume"`

	// Only RestoreRequest.Salvage fills these.
	Missing         []Extent `json:"missing,omitempty"` // ascending; the volume has zeroes there
	MissingSettings bool     `json:"missing_settings,omitempty"`
}

// ErrIncomplete says that a restore has made a volume which lacks damaged parts of its backup.
var ErrIncomplete = errors.New("the restored volume is incomplete")

// Restore creates a volume from a backup. The volume appears only when all its data has been
// verified and is durable. Restore never overwrites a volume: the code is then Exists. The
// volume gets the labels, the class, the attributes and the limit of the backup.
//
// If Salvage has left anything out, Restore returns its result with ErrIncomplete.
func (s Backups) Restore(ctx context.Context, r RestoreRequest) (result Restored, err error) {
	r.Name = cmp.Or(r.Name, r.Source.Name)
	if err := cmp.Or(r.Source.check(), CheckName(r.Name), checkLayout(r.Redundancy, 0)); err != nil {
		return result, err
	}
	s.session = s.private()
	defer s.end()
	switch taken, err := s.isTaken(ctx, r.Name); {
	case err != nil:
		return result, err
	case taken:
		return result, Refuse(Exists, "VDI %s exists: choose another name for the restored volume", r.Name)
	}
	err = s.useArchive(ctx, r.Archive, false, func(repo *archive.Archive) error {
		b, err := s.chooseBackup(ctx, repo, r)
		if err != nil {
			return err
		}
		result, err = s.restore(ctx, b, r)
		return err
	})
	if err == nil && (len(result.Missing) > 0 || result.MissingSettings) {
		err = Refuse(External, "%s is incomplete, because backup %d is damaged: check its file systems before you use it",
			r.Name, result.Backup.Number).because(ErrIncomplete)
	}
	return result, err
}

func (s Backups) restore(ctx context.Context, b archive.Backup, r RestoreRequest) (Restored, error) {
	settings, err := b.Settings(ctx)
	result := Restored{Backup: newBackup(b), MissingSettings: r.Salvage && errors.Is(err, archive.ErrDamaged)}
	if err != nil && !result.MissingSettings {
		return Restored{}, suggestSalvage(err)
	}
	var mu sync.Mutex
	var lost func(off, n uint64)
	if r.Salvage {
		lost = func(off, n uint64) {
			mu.Lock()
			defer mu.Unlock()
			result.Missing = append(result.Missing, Extent{Offset: off, Length: n, Zero: true})
		}
	}
	body := remote.BodyLike(b.Header(), 0)
	if r.Redundancy != (sheep.Policy{}) {
		body.Copies, body.CopyPolicy = r.Redundancy.Wire()
	}
	id, err := s.createByDraft(ctx, r.Name, b.Header(), body, func(draft *proto.InodeHeader) error {
		return archiveFailed(ctx, r.Archive, suggestSalvage(b.Fill(ctx, s.rc, draft, lost, archive.Progress(r.Progress))))
	})
	if err != nil {
		return Restored{}, err
	}
	result.Missing = mergeExtents(result.Missing)
	if err := (Volumes{s.session}).restoreSettings(context.WithoutCancel(ctx), r.Name, settings); err != nil {
		return Restored{}, also(err, "%s has all its data, but lacks attributes or its limit", r.Name)
	}
	result.Volume, err = s.describe(ctx, id)
	return result, err
}

func suggestSalvage(err error) error {
	if errors.Is(err, archive.ErrDamaged) {
		return fmt.Errorf("%w; --salvage restores the rest", err)
	}
	return err
}

// mergeExtents sorts extents, and joins those that touch.
func mergeExtents(all []Extent) (merged []Extent) {
	slices.SortFunc(all, func(a, b Extent) int { return cmp.Compare(a.Offset, b.Offset) })
	for _, e := range all {
		if n := len(merged) - 1; n >= 0 && merged[n].Offset+merged[n].Length == e.Offset {
			merged[n].Length += e.Length
		} else {
			merged = append(merged, e)
		}
	}
	return merged
}

// chooseBackup returns the newest backup that matches the request. The user must not get
// an older state or another disk unawares. So a damaged candidate is an error, and so is one of
// another cluster if this cluster has made a matching backup too.
func (s Backups) chooseBackup(ctx context.Context, repo *archive.Archive, r RestoreRequest) (archive.Backup, error) {
	number, v := r.Number, r.Source.version()
	var newest archive.Backup
	for _, save := range slices.Backward(repo.Backups(r.Source.Name)) {
		if number != 0 && number != save.Index {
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
		switch ours, err := b.MadeBy(ctx, s.rc); {
		case ours && b.Index != newest.Index:
			return b, Refuse(Failed, "Backup %d of %s comes from another cluster, and backup %d from this one: choose with --backup",
				newest.Index, r.Source.Name, b.Index)
		case ours || err != nil:
			return b, err
		}
	}
	if newest.Selection == nil {
		return newest, noBackup(r.Archive)
	}
	return newest, nil
}
