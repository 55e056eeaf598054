package vdi

import (
	"context"

	"sheepdog/cmd/dog/internal/cli"
	"sheepdog/sheep"
	"sheepdog/sheep/admin"
)

func snapshot() cli.Command {
	var tag admin.Ref
	var labels sheep.Labels
	r := admin.SnapshotRequest{Exclusive: true}
	return cli.Command{
		Name: "snapshot", About: "take a snapshot of a volume, or of several at one instant", Letters: "saphrvTR", Args: "<vdiname>...", Needs: 1, Max: -1,
		Options: []cli.Option{
			cli.Parsed("s", "snapshot", "give the snapshot this tag, which is not a number", &tag, parseSnapshot).OrEmpty(),
			cli.Toggle("R", "reduce-identical-snapshots", "take no snapshot of a VDI that has not changed", &r.IfChanged),
			labelOption(&labels),
		},
		Run: func(ctx context.Context, s *cli.Session) error {
			if tag.SnapshotID != 0 {
				return cli.BadUsage("Please specify a non-integer value for a snapshot tag name")
			}
			if r.Name, r.Tag = s.Name(), tag.Tag; len(s.Args) > 1 || labels != "" {
				return snapshotGroup(ctx, s, r, labels)
			}
			taken, err := s.Volumes().Snapshot(ctx, r)
			if err != nil {
				return err
			}
			switch s.Result(taken); {
			case !s.Verbose:
			case taken.Snapshot == nil:
				s.Warn("VDI %s doesn't have its own objects, skipping creation of snapshot", r.Name)
			case s.Raw:
				s.Print("%x %x\n", uint32(taken.Working), uint32(taken.Snapshot.ID))
			default:
				s.Print("new VID of original VDI: %x, VDI ID of newly created snapshot: %x\n", uint32(taken.Working), uint32(taken.Snapshot.ID))
			}
			return nil
		},
	}
}

func snapshotGroup(ctx context.Context, s *cli.Session, r admin.SnapshotRequest, labels sheep.Labels) error {
	if r.IfChanged || r.Tag == "" {
		return cli.BadUsage("Snapshots with labels or of several VDIs need a tag (-s), and exclude -R")
	}
	taken, err := s.Volumes().SnapshotGroup(ctx, admin.GroupRequest{Names: s.Args, Tag: r.Tag, Labels: labels})
	if err != nil {
		return err
	}
	if len(taken) > 1 {
		s.Result(taken)
	} else if working, err := s.Volumes().Get(ctx, admin.Ref{Name: r.Name}); err == nil {
		s.Result(admin.SnapshotResult{Snapshot: &taken[0], Working: working.ID}) // as without labels
	} else {
		return err
	}
	for _, v := range taken {
		if s.Verbose {
			s.Print("%s %d %v\n", cli.Escape(v.Name), v.SnapshotID, v.ID)
		}
	}
	return nil
}

func rollback() cli.Command {
	var r admin.RollbackRequest
	var force bool // only skips the question
	return cli.Command{
		Name: "rollback", About: "roll a volume back to a snapshot", Letters: "saphfrvTBI", Args: "<vdiname>", Needs: 1, Max: 1, Privileged: true,
		Options: withPace(&r.Pace, snapshotOption(&r.To), forceOption(&force)),
		Run: func(ctx context.Context, s *cli.Session) error {
			if r.To.Name = s.Name(); !r.To.IsSnapshot() {
				return cli.BadUsage("Please specify the '-s' option")
			}
			if _, err := s.Volumes().Get(ctx, r.To); err != nil {
				return err
			}
			if err := s.Ask(force, "This operation discards any changes made since the previous\nsnapshot was taken.  Continue? [yes/no]: "); err != nil {
				return err
			}
			v, err := s.Volumes().Rollback(ctx, r)
			return showVolume(s, v, err, "New VDI ID of rollbacked VDI")
		},
	}
}
