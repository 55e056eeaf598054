package vdi

import (
	"context"

	"sheepdog/cmd/dog/internal/cli"
	"sheepdog/sheep/admin"
)

func check() cli.Command {
	var r admin.CheckRequest
	var exist bool
	return cli.Command{
		Name: "check", About: "compare the copies of a volume and repair them", Letters: "seaphfvT", Args: "<vdiname>", Nodes: true, Needs: 1, Max: 1, Privileged: true,
		Options: []cli.Option{
			snapshotOption(&r.Ref), forceOption(&r.Force), cli.Toggle("e", "exist", "only check that all copies exist; compare\nand repair nothing", &exist),
		},
		Run: func(ctx context.Context, s *cli.Session) error {
			if r.Name = s.Name(); exist {
				return checkExistence(ctx, s, r.Ref)
			}
			bar := s.Bar()
			r.Progress = bar.Set
			c, err := s.Checks().Volume(ctx, r)
			bar.Finish()
			if ShowCheck(s, c, err); err != nil {
				return err
			}
			if s.Result(c); len(c.Broken) > 0 {
				return cli.Quiet(cli.ExitFailure)
			}
			return nil
		},
	}
}

// ShowCheck prints the repairs of a check on standard output, and the remaining damage on standard error.
// err is the error of the check.
func ShowCheck(s *cli.Session, c admin.Check, err error) {
	for _, r := range c.Fixed {
		switch {
		case r.Strip != nil && s.Verbose:
			s.Print("fixed missing %v, copy index %d at %s\n", r.Object, *r.Strip, r.Node)
		case r.Strip != nil:
			s.Print("fixed missing %v, copy index %d\n", r.Object, *r.Strip)
		case s.Verbose:
			s.Print("fixed %s %v at %s by the copy of %s: %s\n", r.What, r.Object, r.Node, r.From, r.Why)
		default:
			s.Print("fixed %s %v\n", r.What, r.Object)
		}
	}
	for _, d := range c.Broken {
		if !s.Interactive() && !s.Verbose && !s.JSON {
			d.Why = "" // C's dog gives none
		}
		s.Warn("%v", d.String())
	}
	if err == nil {
		s.Print("finish check&repair %s\n", c.Name)
	}
}

func checkExistence(ctx context.Context, s *cli.Session, ref admin.Ref) error {
	missing, err := s.Checks().Missing(ctx, ref)
	if err != nil {
		return err
	}
	s.Result(missing)
	for _, m := range missing {
		s.Print("[%s] oid %v is missing.\n", m.Node, m.Object)
	}
	if len(missing) > 0 {
		s.Print("%s lost %d object(s).\n", ref.Name, len(missing))
		return cli.Quiet(cli.ExitFailure)
	}
	s.Print("%s is fine, no object is missing.\n", ref.Name)
	return nil
}
