package vdi

import (
	"context"
	"time"

	"sheepdog/cmd/dog/internal/cli"
	"sheepdog/sheep/admin"
	"sheepdog/sheep/admin/listing"
)

// trashOptions are the options of vdi trash.
type trashOptions struct {
	ref   admin.Ref
	force bool
}

func trash() cli.Command {
	o := new(trashOptions)
	return cli.Command{
		Name: "trash", About: "restore deleted volumes and snapshots", Letters: "saprhfvT", Args: "[vdiname[@deletion]] [new name]",
		Options: []cli.Option{snapshotOption(&o.ref), forceOption(&o.force)},
		Words: []cli.Command{
			{Name: "list", About: "list what can be restored", Nodes: true, Max: 1, Run: o.list},
			{Name: "restore", About: "restore a deleted volume", Nodes: true, Needs: 1, Max: 2, Run: o.restore},
			{Name: "purge", About: "free the space of deleted volumes now", Nodes: true, Max: 1, Run: o.purge},
		},
	}
}

func (o *trashOptions) list(ctx context.Context, s *cli.Session) error {
	list, err := s.Trash().List(ctx, named(s, o.ref))
	if err != nil {
		return err
	}
	s.Result(list)
	s.Header("  Name        Id    Size    Used  Shared  Deleted              Kept until           Deletion  Tag\n")
	for _, d := range list {
		kind := admin.KindWorking
		if d.SnapshotID != 0 {
			kind = admin.KindSnapshot
		}
		if s.Raw {
			s.Print("%s %s %d %d %d %d %d %d %s %s\n", rawFlag(kind), cli.Escape(d.Name), d.SnapshotID, d.Size, d.Used, d.Shared, d.Deleted.Unix(), d.Until.Unix(), d.Deletion, d.Tag)
			continue
		}
		s.Print("%s %-8s %5d %7s %7s %7s  %s  %s  %s  %s\n", listing.Flag(kind), d.Name, d.SnapshotID, s.Size(d.Size), s.Size(d.Used), s.Size(d.Shared),
			s.Time(d.Deleted, time.DateTime), s.Time(d.Until, time.DateTime), d.Deletion, d.Tag)
	}
	return nil
}

func (o *trashOptions) restore(ctx context.Context, s *cli.Session) error {
	bar := s.StderrBar()
	defer bar.Finish()
	v, err := s.Trash().Restore(ctx, admin.UndeleteRequest{Deleted: named(s, o.ref), Name: s.Arg(1), Progress: bar.Set})
	return showVolume(s, v, err, "VDI ID of the restored VDI")
}

func (o *trashOptions) purge(ctx context.Context, s *cli.Session) error {
	switch {
	case len(s.Args) > 0:
		return s.Trash().Purge(ctx, named(s, o.ref))
	case o.ref.IsSnapshot():
		return cli.BadUsage("Please name the VDI whose snapshot is to be purged")
	}
	if err := s.Ask(o.force, "Nothing that was deleted can be restored after this.  Continue? [yes/no]: "); err != nil {
		return err
	}
	return s.Trash().PurgeAll(ctx)
}
