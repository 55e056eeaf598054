package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/archive"
	"sheepdog/sheep/admin/archive/storage"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/proto"
)

// Backups copies snapshots out of the cluster and back: as streams, or in archives.
//
// An archive is a directory, FILE.zip, or s3://BUCKET[/PREFIX]. It holds backups of single
// volumes, and saves of whole clusters. The calls that only look at an archive contact no node.
type Backups struct{ *session }

// Backups returns the calls on streams and archives.
func (c *Client) Backups() Backups { return Backups{c.s} }

// A Backup is one snapshot in an archive.
type Backup struct {
	Number uint32 `json:"backup"`
	Ref
	Size uint64    `json:"size"`
	Used uint64    `json:"used"`
	Time time.Time `json:"time"` // of the snapshot
}

func newBackup(b archive.Backup) Backup {
	h := b.Header()
	return Backup{b.Index, Ref{h.Name, h.SnapID, h.Tag}, h.Size, b.Allocated(), wireStamp(h.SnapTime)}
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
			damage = refuse(External, "'dog vdi backup' replaces the damaged data that its snapshot has").because(err)
		case err != nil:
			return list, err
		default:
			list = append(list, newBackup(b))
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
	return refuse(NotFound, "No such backup: see 'dog vdi archive list %s'", location).because(ErrNoBackup)
}

// openArchive opens the archive that the user has named. With create it makes a missing
// directory or file, but never a bucket. The caller closes the archive.
func (s *session) openArchive(ctx context.Context, location string, create bool) (*archive.Archive, error) {
	files, err := s.openStorage(location, create)
	if err != nil {
		return nil, err
	}
	return archive.Open(ctx, files)
}

func (s *session) openStorage(location string, create bool) (storage.Storage, error) {
	switch scheme, path, isURL := strings.Cut(location, "://"); {
	case isURL && scheme == "s3":
		client, err := s3Client(s.cfg.Getenv)
		if err != nil {
			return nil, err
		}
		bucket, prefix, _ := strings.Cut(path, "/")
		return storage.OpenBucket(client, bucket, prefix), nil
	case isURL:
		return nil, errors.New("name a bucket as s3://BUCKET[/PREFIX], and its server in AWS_ENDPOINT_URL")
	case strings.HasSuffix(location, ".zip"):
		return storage.OpenZip(location, create)
	}
	return storage.OpenDir(location, create)
}

// s3Client configures a client from the variables and the file that Amazon's tools use.
func s3Client(getenv func(string) string) (*minio.Client, error) {
	endpoint := cmp.Or(getenv("AWS_ENDPOINT_URL_S3"), getenv("AWS_ENDPOINT_URL"), "https://s3.amazonaws.com")
	u, err := url.Parse(endpoint)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || strings.Trim(u.Path, "/") != "" {
		return nil, fmt.Errorf("AWS_ENDPOINT_URL is %q: it must be https://HOST[:PORT] or http://HOST[:PORT]", endpoint)
	}
	creds := credentials.NewFileAWSCredentials(getenv("AWS_SHARED_CREDENTIALS_FILE"), getenv("AWS_PROFILE"))
	if id := getenv("AWS_ACCESS_KEY_ID"); id != "" {
		creds = credentials.NewStaticV4(id, getenv("AWS_SECRET_ACCESS_KEY"), getenv("AWS_SESSION_TOKEN"))
	}
	if v, err := creds.GetWithContext(nil); err != nil || v.SecretAccessKey == "" {
		return nil, errors.New("no credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or put them into ~/.aws/credentials")
	}
	return minio.New(u.Host, &minio.Options{
		Creds: creds, Secure: u.Scheme == "https", Region: cmp.Or(getenv("AWS_REGION"), getenv("AWS_DEFAULT_REGION")),
	})
}

// useArchive calls use with an open archive. Its failures name the archive.
func (s *session) useArchive(ctx context.Context, location string, create bool, use func(*archive.Archive) error) error {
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
	return refuse(External, "%s: %v", location, err).because(err)
}

// A RestoreRequest chooses a backup, and describes the volume that it becomes.
type RestoreRequest struct {
	Archive    string
	Source     Ref          // the volume, and perhaps the snapshot, that was backed up
	Number     uint32       // of the backup; 0 means the newest
	Name       string       // of the new volume; empty means that of Source
	Redundancy sheep.Policy // zero means that of the backup
	Progress   Progress
}

// A Restored is the result of Restore.
type Restored struct {
	Backup Backup `json:"backup"`
	Volume Volume `json:"volume"`
}

// Restore creates a volume from a backup. The volume appears only when all its data has been
// verified and is durable. Restore never overwrites a volume: the code is then Exists.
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
		return result, refuse(Exists, "VDI %s exists: give a new name as the second argument", r.Name)
	}
	err = s.useArchive(ctx, r.Archive, false, func(repo *archive.Archive) error {
		b, err := s.chooseBackup(ctx, repo, r)
		if err != nil {
			return err
		}
		body := remote.BodyLike(b.Header(), 0)
		if r.Redundancy != (sheep.Policy{}) {
			body.Copies, body.CopyPolicy = r.Redundancy.Wire()
		}
		id, err := s.createByDraft(ctx, r.Name, b.Header(), body, func(draft *proto.InodeHeader) error {
			return archiveFailed(ctx, r.Archive, b.Fill(ctx, s.rc, draft, archive.Progress(r.Progress)))
		})
		if err != nil {
			return err
		}
		result.Backup = newBackup(b)
		result.Volume, err = s.describe(ctx, id)
		return err
	})
	return result, err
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
			return b, refuse(Failed, "Backup %d of %s comes from another cluster, and backup %d from this one: choose with --backup",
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
