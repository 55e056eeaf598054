package command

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

// backupTag is the time layout of the tags of the snapshots that vdi backup takes itself. The
// result of tagSuffix follows it.
const backupTag = "backup-20060102T150405.000Z"

func backupOptions() []option {
	return []option{
		archiveOption(),
		valued("", "keep", "then delete all but this many backups of the image", func(o *options, s string) (err error) {
			o.farm.keep, err = parsePositive(s, "The number of backups to keep must be at least 1")
			return err
		}),
		toggle("", "full", "also read the objects that the archive has", func(o *options) *bool { return &o.farm.full }),
	}
}

// backUpToArchive adds a backup to an archive: of the snapshot of -s, or of a new one.
func backUpToArchive(ctx context.Context, s *session) error {
	if s.opts.hasFrom || len(s.args) > 1 {
		return badUsage("--archive takes neither -F nor a file: the archive knows what has changed")
	}
	h, err := s.open(ctx, s.name(), s.opts.snapshot)
	if err != nil {
		return err
	}
	return s.useArchive(ctx, s.opts.farm.archive, true, func(repo *archive.Archive) error {
		if err := repo.Lock(ctx, archive.SHA256); err != nil {
			return err
		}
		var added uint32
		if h.Snapshot() {
			added, err = s.backUpSnapshot(ctx, repo, h)
		} else {
			h, added, err = s.backUpWorking(ctx, repo, h)
		}
		if err != nil {
			return err
		}
		return s.expireBackups(ctx, repo, h, added)
	})
}

// backUpWorking takes a snapshot, backs it up, and returns it. The snapshot stays as the base
// of the next backup, and replaces the one that the previous backup has taken.
func (s *session) backUpWorking(ctx context.Context, repo *archive.Archive, working *proto.InodeHeader) (h *proto.InodeHeader, index uint32, err error) {
	suffix := s.tagSuffix()
	taken := remote.Version{Tag: s.app.env.Now().UTC().Format(backupTag) + suffix}
	if _, err := s.takeSnapshot(ctx, working, taken.Tag); err != nil {
		return nil, 0, err
	}
	if h, err = s.open(ctx, s.name(), taken); err == nil {
		index, err = s.backUpSnapshot(ctx, repo, h)
	}
	if err != nil {
		s.dropSnapshot(ctx, taken.Tag)
		return nil, 0, err
	}
	s.dropEarlier(ctx, h, suffix)
	err = repo.History(ctx, s.Cluster, h, func(b archive.Backup, _ bool) bool {
		previous := b.Index != index && isBackupTag(b.Header().Tag)
		if previous && b.InCluster(ctx, s.Cluster) {
			s.dropSnapshot(ctx, b.Header().Tag)
		}
		return !previous
	})
	if err != nil {
		s.warn("The snapshot of the previous backup of %s may be left over: delete it (%v)", s.name(), err)
	}
	return h, index, nil
}

// tagSuffix returns a short code for the archive. A disk may be backed up to several, and each
// keeps a snapshot.
func (s *session) tagSuffix() string {
	location, getenv := s.opts.farm.archive, s.app.env.Getenv
	place := getenv("AWS_ENDPOINT_URL_S3") + getenv("AWS_ENDPOINT_URL")
	if !strings.Contains(location, "://") { // without these two the code is merely less unique
		place, _ = os.Hostname()
		location, _ = filepath.Abs(location)
	}
	return fmt.Sprintf("-%08x", crc32.ChecksumIEEE([]byte(place+" "+location)))
}

// dropEarlier deletes the ancestors of h that earlier backups to this archive have taken, killed
// ones included. It deletes the oldest first, so the next search can stop at a deleted one.
func (s *session) dropEarlier(ctx context.Context, h *proto.InodeHeader, suffix string) {
	var tags []string
	for seen := map[sheep.VDIID]bool{0: true}; !seen[h.Parent]; {
		seen[h.Parent] = true
		parent, err := s.Header(ctx, h.Parent)
		if err != nil || parent.Disk() != h.Disk() {
			break
		}
		if h = parent; !isBackupTag(h.Tag) || !strings.HasSuffix(h.Tag, suffix) {
			continue
		}
		if h.Name != s.name() {
			break
		}
		tags = append(tags, h.Tag)
	}
	for _, tag := range slices.Backward(tags) {
		s.dropSnapshot(ctx, tag)
	}
}

func isBackupTag(tag string) bool {
	_, err := time.Parse(backupTag, tag[:min(len(tag), len(backupTag))])
	return err == nil
}

// dropSnapshot deletes a snapshot that vdi backup has taken. A failure only costs space.
func (s *session) dropSnapshot(ctx context.Context, tag string) {
	if err := s.deleteVDI(context.WithoutCancel(ctx), s.name(), remote.Version{Tag: tag}, false); err != nil && !missing(err) {
		s.warn("Snapshot %s of %s may be left over: delete it (%v)", tag, s.name(), err)
	}
}

func (s *session) backUpSnapshot(ctx context.Context, repo *archive.Archive, h *proto.InodeHeader) (index uint32, err error) {
	bar := &archiveBar{s: s}
	defer bar.finish()
	r, err := repo.BackUp(ctx, s.Cluster, h, s.saveOptions(bar))
	if err != nil {
		return 0, err
	}
	s.print("Backup %d of %s: read %s, stored %s\n", r.Index, h.Name, s.size(r.Read), s.size(r.Written))
	return r.Index, nil
}

// expireBackups carries out --keep after the backup of h, which has the index added.
func (s *session) expireBackups(ctx context.Context, repo *archive.Archive, h *proto.InodeHeader, added uint32) error {
	if s.opts.farm.keep == 0 {
		return nil
	}
	expired, err := repo.Expire(ctx, s.Cluster, h, int(s.opts.farm.keep), added)
	if err != nil {
		return fmt.Errorf("delete old backups: %w", err)
	}
	for _, b := range expired {
		s.print("Deleted backup %d of %s\n", b.Index, b.Tag)
	}
	return nil
}
