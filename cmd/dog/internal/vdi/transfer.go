package vdi

import (
	"context"
	"io"

	"sheepdog/cmd/dog/internal/cli"
	"sheepdog/sheep/admin"
)

func read() cli.Command {
	var r admin.ReadRequest
	return cli.Command{
		Name: "read", About: "copy a volume to standard output", Letters: "saphT", Args: "<vdiname> [<offset> [<len>]]", Needs: 1, Max: 3,
		Options: []cli.Option{snapshotOption(&r.Ref)},
		Run: func(ctx context.Context, s *cli.Session) (err error) {
			if r.Offset, r.Length, err = parseRange(s.Args[1:]); err != nil {
				return err
			}
			bar := s.DataBar()
			defer bar.Finish()
			r.Name, r.Progress = s.Name(), bar.Set
			return s.Data(func(w io.Writer) error {
				_, err := s.Volumes().Read(ctx, r, w)
				return err
			})
		},
	}
}

func write() cli.Command {
	var r admin.WriteRequest
	return cli.Command{
		Name: "write", About: "write standard input to a volume", Letters: "apwhTf", Args: "<vdiname> [<offset> [<len>]]", Needs: 1, Max: 3,
		Options: []cli.Option{forceOption(&r.Force), cli.Toggle("w", "writeback", "let the cluster write back later, and flush at the end", &r.WriteBack)},
		Run: func(ctx context.Context, s *cli.Session) (err error) {
			if r.Offset, r.Length, err = parseRange(s.Args[1:]); err != nil {
				return err
			}
			bar := s.StderrBar()
			defer bar.Finish()
			r.Name, r.Progress = s.Name(), bar.Set
			written, err := s.Volumes().Write(ctx, r, s.Env.Stdin)
			if err == nil {
				s.Result(written)
			}
			return err
		},
	}
}

// parseRange parses an offset and a length, which may be missing.
func parseRange(args []string) (offset uint64, length *uint64, err error) {
	if len(args) > 0 {
		offset, err = cli.ParseSize(args[0])
	}
	if len(args) > 1 && err == nil {
		length = new(uint64)
		*length, err = cli.ParseSize(args[1])
	}
	return offset, length, err
}
