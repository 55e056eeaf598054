package vdi

import (
	"context"

	"sheepdog/cmd/dog/internal/cli"
	"sheepdog/sheep/admin"
	"sheepdog/sheep/admin/listing"
)

func diff() cli.Command {
	var r admin.DiffRequest
	return cli.Command{
		Name: "diff", About: "list the ranges that have changed since a snapshot", Letters: "FsaphrT", Args: "<vdiname>", Needs: 1, Max: 1,
		Options: []cli.Option{
			snapshotOption(&r.To),
			cli.Parsed("F", "from", "compare with the snapshot with this id or tag\n(default: with an empty volume)", &r.Base, parseSnapshot),
		},
		Run: func(ctx context.Context, s *cli.Session) error {
			if r.To.Name = s.Name(); r.Base.IsSnapshot() {
				r.Base.Name = s.Name()
			}
			all, err := s.Volumes().Diff(ctx, r)
			for err == nil && all.Next != 0 {
				earlier := all.Extents
				r.Offset = all.Next
				all, err = s.Volumes().Diff(ctx, r)
				all.Extents = append(earlier, all.Extents...)
			}
			if err != nil {
				return err
			}
			s.Result(all)
			s.Header("          Offset           Length  Type\n")
			for _, e := range all.Extents {
				format, kind := "%16d %16d  %s\n", "data"
				if s.Raw {
					format = "%d %d %s\n"
				}
				if e.Zero {
					kind = "zero"
				}
				s.Print(format, e.Offset, e.Length, kind)
			}
			return nil
		},
	}
}

func usage() cli.Command {
	return cli.Command{
		Name: "usage", About: "show the space of a volume, and what deletions free", Letters: "aphrT", Args: "<vdiname>", Needs: 1, Max: 1,
		Run: func(ctx context.Context, s *cli.Session) error {
			u, err := s.Volumes().Usage(ctx, s.Name())
			if err != nil {
				return err
			}
			if s.Result(u); !s.Raw {
				s.Print("%s", listing.Usage(u))
				return nil
			}
			for _, v := range u.Versions {
				s.Print("%d %d %d %d %s\n", v.SnapshotID, v.Size, v.Referenced, v.Exclusive, cli.Dash(cli.Escape(v.Tag)))
			}
			s.Print("total - %d %d -\n", u.Total.Referenced, u.Total.Exclusive)
			return nil
		},
	}
}

func flatten() cli.Command {
	return cli.Command{
		Name: "flatten", About: "let a clone share nothing with other volumes", Letters: "aphT", Args: "<vdiname>", Needs: 1, Max: 1, Privileged: true,
		Run: func(ctx context.Context, s *cli.Session) error {
			bar := s.Bar()
			r, err := s.Volumes().Flatten(ctx, s.Name(), bar.Set)
			if bar.Finish(); err != nil {
				return err
			}
			s.Result(r)
			adviseOnKept(s, r.Kept)
			return nil
		},
	}
}
