package admin

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/archive"
	"sheepdog/sheep/admin/internal/stream"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/base/registry"
	"sheepdog/sheep/rpc/proto"
)

// A BackupRequest describes a new backup.
type BackupRequest struct {
	Archive  string // is created if it is missing, unless it is a bucket
	Source   Ref    // a snapshot, or a volume of which Create takes one
	New      bool   // accept a missing or empty archive although the cluster has had one there
	Once     bool   // a snapshot that the archive has gets no second backup; the result names the first
	Full     bool   // also read the objects that the archive has
	Keep     int    // then delete all but this many backups of the volume; 0 deletes none
	Owner    string // who deletes this backup when it is old; Keep then neither counts nor deletes it
	Progress Progress
}

// A BackupResult is the result of Backups.Create.
type BackupResult struct {
	Number  uint32   `json:"backup"`            // 0 if none was added
	Read    uint64   `json:"read"`              // from the cluster
	Stored  uint64   `json:"stored"`            // in the archive
	Expired []uint32 `json:"expired,omitempty"` // the backups that Keep has deleted
}

// Create adds a backup to an archive. It reads only what has changed since the last one. For that
// it keeps the snapshot that it takes, and deletes that of the previous backup.
//
// The cluster remembers where it has archives. If one is missing or empty, its file system is
// probably not mounted: the error is then ErrArchiveGone.
func (s Backups) Create(ctx context.Context, r BackupRequest) (BackupResult, error) {
	s.session = s.private()
	defer s.end()
	h, err := s.find(ctx, r.Source)
	if err != nil {
		return BackupResult{}, err
	}
	if _, unfilled := h.Labels().Get(UnfilledLabel); unfilled {
		return BackupResult{}, Refuse(Failed, "%s is the copy of a mirror from before its first round, and has no data: see 'dog mirror status'", h.Name)
	}
	b := &backupRun{BackupRequest: r, s: s.session}
	if b.settings, err = (Volumes{s.session}).settings(ctx, h); err != nil {
		return BackupResult{}, err
	}
	b.settings.Owner = r.Owner
	err = s.useForBackup(ctx, r, func(repo *archive.Archive) error {
		b.repo = repo
		if err := repo.Lock(ctx, archive.SHA256); err != nil {
			return err
		}
		if h.Snapshot() {
			err = b.add(ctx, h)
		} else {
			h, err = b.addWorking(ctx, h)
		}
		if err != nil || r.Keep <= 0 {
			return err
		}
		expired, err := repo.Expire(ctx, s.rc, h, r.Keep, b.result.Number)
		if err != nil {
			return fmt.Errorf("delete old backups: %w", err)
		}
		for _, save := range expired {
			b.result.Expired = append(b.result.Expired, save.Index)
		}
		return nil
	})
	return b.result, err
}

// ErrArchiveGone says that an archive is not where the cluster has used it before.
var ErrArchiveGone = errors.New("the archive is gone")

// useForBackup is useArchive that keeps the cluster's list of archives. A cluster without a registry
// remembers none.
func (s Backups) useForBackup(ctx context.Context, r BackupRequest, use func(*archive.Archive) error) error {
	used := registry.Table[bool]{Store: remote.Registry{Cluster: s.rc}, Kind: "archive"}
	key := fmt.Sprintf("%x", sha256.Sum256([]byte(s.location(r.Archive).Canonical())))
	known, _, err := used.Get(ctx, key)
	if err != nil && !sheep.IsAny(err, sheep.ErrInvalid, sheep.ErrNotSupported, sheep.ErrDenied) {
		return requestFailed(err)
	}
	expected := known && !r.New
	repo, err := s.openArchive(ctx, r.Archive, !expected)
	if err == nil {
		defer repo.Close()
	}
	if expected && (errors.Is(err, fs.ErrNotExist) || err == nil && repo.IsNew()) {
		return Refuse(External, "%s has no archive, but the cluster has made backups there: mount its file system, or start a new archive with --new",
			r.Archive).because(ErrArchiveGone)
	}
	if err == nil {
		if err = use(repo); !known && !repo.IsNew() {
			used.Update(ctx, key, func(known *bool, _ bool) error { *known = true; return nil }) // the next backup tries again
		}
	}
	return archiveFailed(ctx, r.Archive, err)
}

// A backupRun holds the state of one call of Backups.Create.
type backupRun struct {
	BackupRequest
	s        *session
	repo     *archive.Archive
	settings archive.Settings
	result   BackupResult
}

func (b *backupRun) add(ctx context.Context, h *proto.InodeHeader) error {
	if b.Once {
		err := b.repo.History(ctx, b.s.rc, h, func(other archive.Backup, isLater bool) bool {
			if other.Header().VDI == h.VDI {
				b.result.Number = other.Index
			}
			return isLater
		})
		if err != nil || b.result.Number != 0 {
			return err
		}
	}
	r, err := b.repo.BackUp(ctx, b.s.rc, h, b.settings, archive.Options{Full: b.Full, Progress: archive.Progress(b.Progress)})
	if err == nil {
		b.result = BackupResult{Number: r.Index, Read: r.Read, Stored: r.Written}
	}
	return err
}

// backupTag is the time layout of the tags of the snapshots that a backup takes itself. The
// result of tagSuffix follows it.
const backupTag = "backup-20060102T150405.000Z"

// addWorking takes a snapshot, backs it up, and returns it.
func (b *backupRun) addWorking(ctx context.Context, working *proto.InodeHeader) (*proto.InodeHeader, error) {
	s, suffix := b.s, b.tagSuffix()
	tag := s.cfg.Now().UTC().Format(backupTag) + suffix
	if _, err := s.takeSnapshot(ctx, working, tag); err != nil {
		return nil, err
	}
	h, err := s.open(ctx, working.Name, remote.Version{Tag: tag})
	if err == nil {
		err = b.add(ctx, h)
	}
	if err != nil {
		b.dropSnapshot(ctx, tag)
		return nil, err
	}
	b.dropEarlier(ctx, h, suffix)
	err = b.repo.History(ctx, s.rc, h, func(other archive.Backup, _ bool) bool {
		previous := other.Index != b.result.Number && isBackupTag(other.Header().Tag)
		if previous && other.InCluster(ctx, s.rc) {
			b.dropSnapshot(ctx, other.Header().Tag)
		}
		return !previous
	})
	if err != nil {
		s.warn("The snapshot of the previous backup of %s may be left over: delete it (%v)", h.Name, err)
	}
	return h, nil
}

// tagSuffix returns a short code for the archive. A disk may be backed up to several, and each
// keeps a snapshot.
func (b *backupRun) tagSuffix() string {
	location, getenv := b.Archive, b.s.cfg.Getenv
	place := getenv("AWS_ENDPOINT_URL_S3") + getenv("AWS_ENDPOINT_URL")
	if !strings.Contains(location, "://") { // without these two the code is merely less unique
		place, _ = os.Hostname()
		location, _ = filepath.Abs(location)
	}
	return fmt.Sprintf("-%08x", crc32.ChecksumIEEE([]byte(place+" "+location)))
}

// dropEarlier deletes the ancestors of h that earlier backups to this archive have taken, killed
// ones included. It deletes the oldest first, so the next search can stop at a deleted one.
func (b *backupRun) dropEarlier(ctx context.Context, h *proto.InodeHeader, suffix string) {
	var tags []string
	for seen := map[sheep.VDIID]bool{0: true}; !seen[h.Parent]; {
		seen[h.Parent] = true
		parent, err := b.s.rc.Header(ctx, h.Parent)
		if err != nil || parent.Disk() != h.Disk() {
			break
		}
		if h = parent; !isBackupTag(h.Tag) || !strings.HasSuffix(h.Tag, suffix) {
			continue
		}
		if h.Name != b.Source.Name {
			break
		}
		tags = append(tags, h.Tag)
	}
	for _, tag := range slices.Backward(tags) {
		b.dropSnapshot(ctx, tag)
	}
}

func isBackupTag(tag string) bool {
	_, err := time.Parse(backupTag, tag[:min(len(tag), len(backupTag))])
	return err == nil
}

// dropSnapshot deletes a snapshot that a backup has taken. A failure only costs space.
func (b *backupRun) dropSnapshot(ctx context.Context, tag string) {
	if err := b.s.deleteVDI(context.WithoutCancel(ctx), DeleteRequest{Ref: Ref{Name: b.Source.Name, Tag: tag}}); err != nil && !notFound(err) {
		b.s.warn("Snapshot %s of %s may be left over: delete it (%v)", tag, b.Source.Name, err)
	}
}

// A StreamRequest names two snapshots of one volume.
type StreamRequest struct {
	From, To Ref
	Progress Progress
}

// Send writes the difference between two snapshots to w, in the format of C's dog.
func (s Backups) Send(ctx context.Context, r StreamRequest, w io.Writer) error {
	if !r.From.IsSnapshot() || !r.To.IsSnapshot() {
		return Refuse(Invalid, "Please specify two snapshots")
	}
	from, err := s.find(ctx, r.From)
	if err != nil {
		return err
	}
	to, err := s.find(ctx, r.To)
	if err != nil {
		return err
	}
	b, err := stream.NewBackup(ctx, s.rc, from, to)
	switch {
	case errors.Is(err, stream.ErrObjectSize):
		return Refuse(Failed, "The data objects of the two snapshots have different sizes: %s was made anew between them", to.Name)
	case errors.Is(err, stream.ErrLastObject):
		return Refuse(Failed, "The last object of %s has changed, and a backup ends one object before 16 PB: use 'dog vdi read'", to.Name)
	case err == nil:
		err = b.Write(ctx, w, r.Progress.meter(b.Size()).add)
	}
	return streamFailed(err, to)
}

// A ReceiveRequest names the snapshot that a stream starts from.
type ReceiveRequest struct {
	Base     Ref
	Force    bool // accept a stream that names another base
	Pace     Pace
	Progress Progress // is called only for a regular file
}

// Receive applies a stream of Send to its base, and returns the new snapshot that this gives.
// The volume keeps its content.
//
// It builds the content in a draft, and only a complete draft becomes a snapshot. So truncated or
// damaged input changes nothing.
func (s Backups) Receive(ctx context.Context, r ReceiveRequest, in io.Reader) (Ref, error) {
	if !r.Base.IsSnapshot() {
		return Ref{}, Refuse(Invalid, "We can restore a backup file only to snapshots")
	}
	s.session = s.private()
	defer s.end()
	base, err := s.find(ctx, r.Base)
	if err != nil {
		return Ref{}, also(err, "Snapshot ID %d or tag %s doesn't exist", r.Base.SnapshotID, r.Base.Tag)
	}
	working, release, err := s.lockVolume(ctx, base.Name, false)
	if err != nil {
		return Ref{}, err
	}
	defer release()
	rx := &receiver{ReceiveRequest: r, s: s.session, base: base, meter: r.Progress.meter(stream.Size(in))}
	if rx.stream, err = stream.NewRestore(ctx, in, rx.meter.add); err != nil {
		return Ref{}, unchanged(rx.failed(err))
	}
	body := remote.BodyLike(base, base.VDI)
	body.Size = max(base.Size, working.Size)
	if rx.draft, err = s.createDraft(ctx, base.Name, body, base, proto.Draft{Disk: working.Disk()}); err != nil {
		return Ref{}, err
	}
	err = rx.build(ctx)
	ctx = context.WithoutCancel(ctx) // nothing is to be left half done
	if err == nil {
		err = rx.publish(ctx)
	}
	release() // deleteVDI takes the locks itself
	if err := rx.cleanUp(ctx, err); err != nil {
		return Ref{}, err
	}
	return Ref{Name: base.Name, SnapshotID: rx.snapshot}, nil
}

// unchanged appends "nothing was changed" to the last line of an *Error.
func unchanged(err error) error {
	if e, ok := errors.AsType[*Error](err); ok {
		last := &e.Message
		if n := len(e.Notes); n > 0 {
			last = &e.Notes[n-1]
		}
		*last += "; nothing was changed"
	}
	return err
}

// A receiver holds the state of one call of Receive.
type receiver struct {
	ReceiveRequest
	s           *session
	base, draft *proto.InodeHeader
	stream      *stream.Restore
	meter       *meter

	snapshot uint32 // id of the new snapshot, when it is there
	before   uint32 // snapshot id of the former working VDI
	touched  bool   // the VDI itself may have changed though the restore has failed
}

// failed words an error of the stream.
func (r *receiver) failed(err error) error {
	e, ok := errors.AsType[*stream.Error](err)
	switch {
	case !ok:
		return Refuse(Failed, "Failed to restore %s: %v", r.base.Name, err)
	case e.Step == stream.WriteDisk:
		return also(streamFailed(err, r.draft), "Failed to write VDI")
	}
	return streamFailed(err, r.draft)
}

// build durably writes the stream to the draft, and records there what the draft now stands for.
func (r *receiver) build(ctx context.Context) error {
	s := r.s
	if _, err := s.lock(ctx, r.draft.Name, remote.Version{}, false); err != nil { // is released with that of the VDI
		return err
	}
	disk, err := s.openDraft(ctx, r.draft)
	if err != nil {
		return err
	}
	if err := r.stream.Apply(ctx, disk, r.draft); err != nil {
		return r.failed(err)
	}
	r.meter.set(r.meter.total)
	mark, _ := r.draft.Draft()
	mark.Origin, err = r.stream.CheckBase(ctx, s.rc, r.base, r.Force)
	if r.stream.Surplus {
		s.warn("The input continues beyond the end of the backup: the rest was ignored")
	}
	if err != nil {
		return r.failed(err)
	}
	return s.markDraft(ctx, r.draft.VDI, mark)
}

// publish inserts the draft as a snapshot of the VDI. After an error, r.touched says
// whether the VDI may have changed.
func (r *receiver) publish(ctx context.Context) error {
	s := r.s
	if _, err := s.takeSnapshot(ctx, r.draft, ""); err != nil {
		return err
	}
	var err error
	if r.snapshot, r.before, err = s.rc.InsertSnapshot(ctx, r.base.Name, r.draft); err == nil {
		return nil
	}
	f := failed(err, "Failed to create snapshot for %s", r.base.Name)
	if r.touched = unreachable(err); r.touched {
		f.and("It may be there anyway: see 'dog vdi list %s'", r.base.Name)
	}
	if r.before != 0 {
		r.touched = true
		f.and("%s has the content of the backup now: 'dog vdi rollback -s %d %s' brings back what it was",
			r.base.Name, r.before, r.base.Name)
	}
	return f
}

// cleanUp deletes the draft. After a success it also deletes the snapshot that publish
// made of the former working VDI. err is the result of the restore so far.
func (r *receiver) cleanUp(ctx context.Context, err error) error {
	s := r.s
	if left := s.deleteDraft(ctx, r.draft); left != nil {
		if err == nil {
			err = Refuse(Failed, "The backup is restored as snapshot %d", r.snapshot)
		}
		return also(err, "%s is left over: delete it (%v)", r.draft.Name, left)
	}
	if err != nil {
		if !r.touched {
			err = unchanged(err)
		}
		return err
	}
	if left := s.deleteVDI(ctx, DeleteRequest{Ref: Ref{Name: r.base.Name, SnapshotID: r.before}, Pace: r.Pace}); left != nil && !notFound(left) {
		return also(left, "The backup is restored as snapshot %d. Snapshot %d is left over: delete it", r.snapshot, r.before)
	}
	switch done, err := s.rc.Renumber(ctx, r.base.Name, r.before, 2); {
	case err != nil:
		return failed(err, "The backup is restored as snapshot %d or %d, see 'dog vdi list'", r.before, r.snapshot)
	case done:
		r.snapshot = r.before
	}
	return nil
}
