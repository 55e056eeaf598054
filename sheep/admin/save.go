package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/archive"
	"sheepdog/sheep/rpc/proto"
)

// A SaveRequest describes a save: a copy of the snapshots of many volumes.
type SaveRequest struct {
	Archive  string // is created if it is missing, unless it is a bucket
	Tag      string
	Names    []string // of the volumes; none means all
	SHA256   bool     // a new archive gets SHA-256 and compression, which C's dog cannot read
	Full     bool     // also read the objects that the last save has
	Progress Progress
}

// Save copies the snapshots of volumes to an archive. Clients may use the cluster meanwhile.
func (s Backups) Save(ctx context.Context, r SaveRequest) error {
	switch {
	case r.Tag == "" || len(r.Tag) > MaxName:
		return Refuse(Invalid, "The tag must have 1 to %d bytes", MaxName)
	case '0' <= r.Tag[0] && r.Tag[0] <= '9':
		return Refuse(Invalid, "Tag should not start with number.")
	case r.Archive == "":
		return Refuse(Invalid, "Please specify the path to save snapshot.")
	}
	o := archive.SaveOptions{Options: archive.Options{Full: r.Full, Progress: archive.Progress(r.Progress)}, Time: s.cfg.Now(), Tag: r.Tag, Names: r.Names}
	if r.SHA256 {
		o.Format = archive.SHA256
	}
	repo, err := s.openArchive(ctx, r.Archive, true)
	if err == nil {
		defer repo.Close()
		err = repo.Save(ctx, s.rc, o)
	}
	switch {
	case errors.Is(err, archive.ErrTagUsed):
		return Refuse(Exists, "Snapshot tag has already been used for another snapshot, please, use another one.")
	case !errors.Is(err, archive.ErrNoSnapshots):
		return saveFailed(err)
	case len(r.Names) > 0:
		return Refuse(NotFound, "Cannot execute. It may be caused by:").and("1. The specified VDIs are not found.").and("2. The specified VDIs don't have snapshots.")
	}
	return Refuse(NotFound, "Cannot execute. It may be caused by:").and("1. The cluster is empty.").and("2. All VDIs of the cluster don't have snapshots.")
}

// saveFailed words an error of a call on saves as C's dog does. It returns nil for nil.
func saveFailed(err error) error {
	switch _, worded := errors.AsType[*Error](err); {
	case err == nil || worded:
		return err
	case errors.Is(err, archive.ErrNoSave):
		return Refuse(NotFound, "Snapshot index or tag does not exist.")
	case CodeOf(err) == Failed:
		return Refuse(External, "%v", err).because(err)
	}
	return Refuse(CodeOf(err), "%v", err).because(err)
}

// A Save is an entry of the log of an archive.
type Save struct {
	Index uint32    `json:"index"`
	Tag   string    `json:"tag"`
	Time  time.Time `json:"time"`
}

// Saves lists the saves of an archive. A missing directory has none.
func (s Backups) Saves(ctx context.Context, location string) ([]Save, error) {
	saves := []Save{}
	repo, err := s.openArchive(ctx, location, false)
	if errors.Is(err, fs.ErrNotExist) {
		return saves, nil
	}
	if err != nil {
		return nil, saveFailed(err)
	}
	defer repo.Close()
	for _, save := range repo.Saves() {
		saves = append(saves, Save{save.Index, save.Tag, Stamp(save.Time)})
	}
	return saves, nil
}

// A SaveRef selects snapshots in a save.
type SaveRef struct {
	Archive string
	Save    string   // its tag, or its decimal index
	Names   []string // of the volumes; none means all
}

// withSave calls use with the selected snapshots.
func (s Backups) withSave(ctx context.Context, ref SaveRef, use func(*archive.Archive, *archive.Selection) error) error {
	repo, err := s.openArchive(ctx, ref.Archive, false)
	if err != nil {
		return saveFailed(err)
	}
	defer repo.Close()
	saved, err := repo.Select(ctx, ref.Save, ref.Names...)
	if err == nil {
		err = use(repo, saved)
	}
	return saveFailed(err)
}

// Saved lists the snapshots in a save.
func (s Backups) Saved(ctx context.Context, ref SaveRef) (list []Volume, err error) {
	err = s.withSave(ctx, ref, func(_ *archive.Archive, saved *archive.Selection) error {
		for _, h := range saved.Headers() {
			list = append(list, newVolume(&h))
		}
		return nil
	})
	return list, err
}

// VerifySave checks all data of a save against its digests.
func (s Backups) VerifySave(ctx context.Context, ref SaveRef, progress Progress) error {
	return s.withSave(ctx, ref, func(_ *archive.Archive, saved *archive.Selection) error {
		return saved.Verify(ctx, archive.Progress(progress))
	})
}

// DeleteSave removes a whole save, and frees the space that no other needs.
func (s Backups) DeleteSave(ctx context.Context, location, save string) error {
	repo, err := s.openArchive(ctx, location, false)
	if err != nil {
		return saveFailed(err)
	}
	defer repo.Close()
	found, err := repo.Find(save)
	if err == nil {
		err = repo.Prune(ctx, found)
	}
	return saveFailed(err)
}

// Import verifies a save, and adds its volumes to the cluster with prefix before each name. A
// second call continues an interrupted one. No client may open the volumes before it returns.
func (s Backups) Import(ctx context.Context, ref SaveRef, prefix string, progress Progress) error {
	return s.withSave(ctx, ref, func(_ *archive.Archive, saved *archive.Selection) error {
		if err := saved.Verify(ctx, archive.Progress(progress)); err != nil {
			return err
		}
		return saved.Import(ctx, s.rc, prefix)
	})
}

// A Load is a save that is intact and fits into the cluster. The caller closes it.
type Load struct {
	Store string // the driver that the cluster keeps

	s     Backups
	repo  *archive.Archive
	saved *archive.Selection
	flags proto.ClusterFlags
}

// PrepareLoad verifies a save, and checks that it fits. So a load that cannot succeed does not
// cost the content of the cluster. It changes nothing.
func (s Backups) PrepareLoad(ctx context.Context, ref SaveRef, progress Progress) (_ *Load, err error) {
	l := &Load{s: s}
	if l.repo, err = s.openArchive(ctx, ref.Archive, false); err != nil {
		return nil, saveFailed(err)
	}
	if err := l.prepare(ctx, ref, progress); err != nil {
		l.Close()
		return nil, saveFailed(err)
	}
	return l, nil
}

func (l *Load) prepare(ctx context.Context, ref SaveRef, progress Progress) (err error) {
	if l.saved, err = l.repo.Select(ctx, ref.Save, ref.Names...); err != nil {
		return err
	}
	if err := l.saved.Verify(ctx, archive.Progress(progress)); err != nil {
		return err
	}
	info, err := l.s.rc.Info(ctx, "")
	if err != nil {
		return err
	}
	l.Store, l.flags = cmp.Or(info.Store, DefaultStore), info.Flags
	room, err := l.s.room(ctx, info.Flags)
	if err == nil {
		err = l.saved.Fits(ctx, room)
	}
	if err != nil {
		return fmt.Errorf("%w; nothing was changed", err)
	}
	return nil
}

// room describes the cluster as it is after a format with these flags.
func (s Backups) room(ctx context.Context, flags proto.ClusterFlags) (room archive.Room, err error) {
	m, err := s.rc.Membership(ctx)
	if err != nil {
		return room, err
	}
	room = archive.Room{Zones: make(map[sheep.ZoneID]uint64), Strict: flags&proto.ClusterStrict != 0, Parity: 1}
	if flags&proto.ClusterNoParity != 0 {
		room.Parity = 0
	}
	for _, n := range m.Nodes {
		if n.VNodes == 0 {
			continue
		}
		size, _, err := s.rc.Space(ctx, n)
		if errors.Is(err, sheep.ErrWaitForFormat) {
			size, err = n.Space, nil // as the node has measured it at its start
		}
		if err != nil {
			return room, fmt.Errorf("the space of node %v: %w", n, err)
		}
		room.Zones[n.Zone] += size
	}
	room.Hyper, err = s.rc.Ours(ctx)
	return room, err
}

// Run formats the cluster, which destroys all its volumes, and loads the save. The cluster keeps
// its store and its flags, which an archive does not record.
func (l *Load) Run(ctx context.Context) error {
	d := l.repo.Defaults()
	err := l.s.rc.Control().Format(ctx, l.Store, proto.ClusterBody{
		Ctime: proto.WireTime(l.s.cfg.Now()), Flags: l.flags, Copies: d.Copies, CopyPolicy: d.CopyPolicy, BlockShift: d.BlockShift,
	})
	if err == nil {
		err = l.saved.Restore(ctx, l.s.rc)
	}
	return saveFailed(err)
}

// Close releases the archive.
func (l *Load) Close() error { return l.repo.Close() }
