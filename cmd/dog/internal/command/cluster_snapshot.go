package command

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

// farmSettings holds the long options of the commands that use archives.
type farmSettings struct {
	sha256, full bool
	prefix       *string // nil without --prefix
	archive      string
	keep, backup int64 // 0 without the option
}

func farmOptions() []option {
	return []option{
		toggle("", "sha256", "save: make a new archive use SHA-256 and\ncompression, which C's dog cannot read", func(o *options) *bool { return &o.farm.sha256 }),
		toggle("", "full", "save: also read the objects that the last save has", func(o *options) *bool { return &o.farm.full }),
		valued("", "prefix", "load: do not format; put this before each name", func(o *options, s string) error {
			o.farm.prefix = &s
			return nil
		}),
	}
}

// clusterSnapshotSave saves the snapshots of VDIs to an archive.
func clusterSnapshotSave(ctx context.Context, s *session) error {
	switch tag := s.args[0]; {
	case tag == "" || len(tag) > maxName:
		return badUsage("The tag must have 1 to %d bytes", maxName)
	case '0' <= tag[0] && tag[0] <= '9':
		return badUsage("Tag should not start with number.")
	case len(s.args) < 2:
		return badUsage("Please specify the path to save snapshot.")
	}
	bar := &archiveBar{s: s}
	defer bar.finish()
	o := archive.SaveOptions{Options: s.saveOptions(bar), Time: s.app.env.Now(), Tag: s.args[0], Names: s.args[2:]}
	if s.opts.farm.sha256 {
		o.Format = archive.SHA256
	}
	repo, err := s.openArchive(ctx, s.args[1], true)
	if err == nil {
		defer repo.Close()
		err = repo.Save(ctx, s.Cluster, o)
	}
	if err != nil {
		return saveFailed(err, len(o.Names) > 0).and("Fail to save snapshot to path: %s.", s.args[1])
	}
	return nil
}

// saveFailed gives an error of a save the wording that scripts know.
func saveFailed(err error, named bool) *failure {
	switch {
	case errors.Is(err, archive.ErrTagUsed):
		return fail(ExitSystem, "Snapshot tag has already been used for another snapshot, please, use another one.")
	case !errors.Is(err, archive.ErrNoSnapshots):
		return fail(ExitSystem, "%v", err)
	}
	f := fail(ExitSystem, "Cannot execute. It may be caused by:")
	if named {
		return f.and("1. The specified VDIs are not found.").and("2. The specified VDIs don't have snapshots.")
	}
	return f.and("1. The cluster is empty.").and("2. All VDIs of the cluster don't have snapshots.")
}

// clusterSnapshotList lists the saves of an archive. A missing directory has none.
func clusterSnapshotList(ctx context.Context, s *session) error {
	s.print("Index\t\tTag\t\tSnapshot Time\n")
	repo, err := s.openArchive(ctx, s.args[0], false)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fail(ExitSystem, "%v", err).and("Fail to list snapshot")
	}
	defer repo.Close()
	for _, save := range repo.Saves() {
		s.print("%d\t\t%s\t\t%s\n", save.Index, save.Tag, save.Time.In(s.app.env.Location).Format(time.ANSIC))
	}
	return nil
}

// withFarm returns a command that calls run with the archive of its second argument.
func withFarm(run func(context.Context, *session, *archive.Archive) error) func(context.Context, *session) error {
	return func(ctx context.Context, s *session) error {
		if len(s.args) < 2 {
			return badUsage("Please specify the path to %s snapshot.", s.word)
		}
		repo, err := s.openArchive(ctx, s.args[1], false)
		if err == nil {
			defer repo.Close()
			err = run(ctx, s, repo)
		}
		if _, ok := errors.AsType[*failure](err); ok || err == nil {
			return err
		}
		f := fail(ExitSystem, "%v", err)
		if errors.Is(err, archive.ErrNoSave) {
			f = fail(ExitSystem, "Snapshot index or tag does not exist.")
		}
		return f.and("Fail to %s snapshot", s.word)
	}
}

// clusterSnapshotShow lists the snapshots in a save.
func clusterSnapshotShow(ctx context.Context, s *session, repo *archive.Archive) error {
	saved, err := repo.Select(ctx, s.args[0], s.args[2:]...)
	if err != nil {
		return err
	}
	for i, h := range saved.Headers() {
		s.print("%d. VDI id: %v, name: %s, tag: %s\n", i+1, h.VDI, h.Name, h.Tag)
	}
	return nil
}

// clusterSnapshotVerify checks all data of a save against its digests.
func clusterSnapshotVerify(ctx context.Context, s *session, repo *archive.Archive) error {
	saved, err := repo.Select(ctx, s.args[0], s.args[2:]...)
	if err != nil {
		return err
	}
	return s.verifySaved(ctx, saved)
}

// clusterSnapshotPrune removes a save.
func clusterSnapshotPrune(ctx context.Context, s *session, repo *archive.Archive) error {
	save, err := repo.Find(s.args[0])
	if err != nil {
		return err
	}
	return repo.Prune(ctx, save)
}

// clusterSnapshotLoad loads a save. It verifies the save first, and checks that it fits.
// So a load that cannot succeed does not cost the content of the cluster.
func clusterSnapshotLoad(ctx context.Context, s *session, repo *archive.Archive) error {
	saved, err := repo.Select(ctx, s.args[0], s.args[2:]...)
	if err != nil {
		return err
	}
	if err := s.verifySaved(ctx, saved); err != nil {
		return err
	}
	if prefix := s.opts.farm.prefix; prefix != nil {
		return saved.Import(ctx, s.Cluster, *prefix)
	}
	if err := s.reformat(ctx, saved, repo.Defaults()); err != nil {
		return err
	}
	return saved.Restore(ctx, s.Cluster)
}

// reformat formats the cluster for a load. The cluster keeps its store and its flags,
// which an archive does not record.
func (s *session) reformat(ctx context.Context, saved *archive.Selection, l archive.Layout) error {
	info, err := s.Info(ctx, "")
	if err != nil {
		return err
	}
	room, err := s.room(ctx, info.Flags)
	if err == nil {
		err = saved.Fits(ctx, room)
	}
	if err != nil {
		return fmt.Errorf("%w; nothing was changed", err)
	}
	if err := s.confirmLoss(ctx); err != nil {
		return err
	}
	store := cmp.Or(info.Store, s.opts.store)
	s.print("using backend %s store\n", store)
	return s.Format(ctx, store, proto.ClusterBody{
		Ctime: proto.WireTime(s.app.env.Now()), Flags: info.Flags, Copies: l.Copies, CopyPolicy: l.CopyPolicy, BlockShift: l.BlockShift,
	})
}

// room describes the cluster as it is after a format with these flags.
func (s *session) room(ctx context.Context, flags proto.ClusterFlags) (room archive.Room, err error) {
	room = archive.Room{Zones: make(map[sheep.ZoneID]uint64), Strict: flags&proto.ClusterStrict != 0, Parity: 1}
	if flags&proto.ClusterNoParity != 0 {
		room.Parity = 0
	}
	for _, n := range s.nodes.Nodes {
		if n.VNodes == 0 {
			continue
		}
		size, _, err := s.Space(ctx, n)
		if errors.Is(err, sheep.ErrWaitForFormat) {
			size, err = n.Space, nil // as the node has measured it at its start
		}
		if err != nil {
			return room, fmt.Errorf("the space of node %v: %w", n, err)
		}
		room.Zones[n.Zone] += size
	}
	room.Hyper, err = s.Ours(ctx)
	return room, err
}
