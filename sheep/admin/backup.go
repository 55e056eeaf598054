package admin

import (
	"context"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/archive"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/proto"
)

// A BackupRequest describes a new backup.
type BackupRequest struct {
	Archive  string // is created if it is missing, unless it is a bucket
	Source   Ref    // a snapshot, or a volume of which Create takes one
	Full     bool   // also read the objects that the archive has
	Keep     int    // then delete all but this many backups of the volume; 0 deletes none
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
func (s Backups) Create(ctx context.Context, r BackupRequest) (BackupResult, error) {
	s.session = s.private()
	defer s.end()
	h, err := s.find(ctx, r.Source)
	if err != nil {
		return BackupResult{}, err
	}
	b := &backupRun{BackupRequest: r, s: s.session}
	err = s.useArchive(ctx, r.Archive, true, func(repo *archive.Archive) error {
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

// A backupRun holds the state of one call of Backups.Create.
type backupRun struct {
	BackupRequest
	s      *session
	repo   *archive.Archive
	result BackupResult
}

func (b *backupRun) add(ctx context.Context, h *proto.InodeHeader) error {
	r, err := b.repo.BackUp(ctx, b.s.rc, h, archive.Options{Full: b.Full, Progress: archive.Progress(b.Progress)})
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
