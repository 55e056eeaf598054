package vdi

import (
	"context"
	"errors"

	"sheepdog/cmd/dog/internal/cli"
	"sheepdog/sheep/admin"
)

func create() cli.Command {
	r := admin.CreateRequest{Exclusive: true}
	return cli.Command{
		Name: "create", About: "create an image", Letters: "PycaphrvzT", Args: "<vdiname> <size>", Nodes: true, Needs: 1, Max: 2,
		Options: []cli.Option{
			preallocOption(&r.Preallocate), copiesOption(&r.Redundancy),
			cli.Toggle("y", "hyper", "make a hyper volume, of up to 16 PB", &r.Hyper),
			cli.Parsed("z", "block_size_shift", "make data objects of 2^this bytes, 20 to 31", &r.BlockShift, cli.ParseShift),
		},
		Run: func(ctx context.Context, s *cli.Session) (err error) {
			if len(s.Args) < 2 {
				return cli.BadUsage("Please specify the VDI size")
			}
			if r.Size, err = cli.ParseSize(s.Args[1]); err != nil {
				return err
			}
			if r.Hyper && r.BlockShift != 0 {
				return cli.Fail(cli.ExitFailure, "Don't specify both -y and -z options, please")
			}
			bar := s.Bar()
			defer bar.Finish()
			r.Name, r.Progress = s.Name(), bar.Set
			v, err := s.Volumes().Create(ctx, r)
			if e, ok := errors.AsType[*admin.SizeError](err); ok {
				return cli.BadUsage("VDI size is larger than %s bytes, please use '-y' to create a hyper volume with size up to %s bytes"+
					" or use '-z' to create larger object size volume", s.Size(e.Limit), s.Size(admin.MaxHyperSize))
			}
			return showVolume(s, v, err, "VDI ID of newly created VDI")
		},
	}
}

func clone() cli.Command {
	r := admin.CloneRequest{Exclusive: true}
	return cli.Command{
		Name: "clone", About: "create an image from a snapshot", Letters: "sPnaphrvT", Args: "<src vdi> <dst vdi>", Needs: 1, Max: 2,
		Options: []cli.Option{
			snapshotOption(&r.Source), preallocOption(&r.Preallocate),
			cli.Toggle("n", "no-share", "copy all data and share nothing with the source", &r.Independent),
		},
		Run: func(ctx context.Context, s *cli.Session) error {
			switch {
			case len(s.Args) < 2:
				return cli.BadUsage("Destination VDI name must be specified")
			case !r.Source.IsSnapshot():
				return cli.BadUsage("Only snapshot VDIs can be cloned").And("Please specify the '-s' option")
			}
			bar := s.Bar()
			defer bar.Finish()
			r.Source.Name, r.Name, r.Progress = s.Name(), s.Args[1], bar.Set
			v, err := s.Volumes().Clone(ctx, r)
			return showVolume(s, v, err, "VDI ID of newly created clone")
		},
	}
}

func resize() cli.Command {
	return cli.Command{
		Name: "resize", About: "make an image larger", Letters: "aphT", Args: "<vdiname> <new size>", Needs: 1, Max: 2,
		Run: func(ctx context.Context, s *cli.Session) error {
			if len(s.Args) < 2 {
				return cli.BadUsage("Please specify the new size for the VDI")
			}
			size, err := cli.ParseSize(s.Args[1])
			if err != nil {
				return err
			}
			v, err := s.Volumes().Resize(ctx, s.Name(), size)
			return showVolume(s, v, err, "")
		},
	}
}
