package cluster

import (
	"context"

	"sheepdog/cmd/dog/internal/cli"
	"sheepdog/cmd/dog/internal/vdi"
	"sheepdog/sheep/admin"
)

// checkOptions are the options of cluster check.
type checkOptions struct{ sweep, force bool }

// A checkReport is the JSON form of cluster check.
type checkReport struct {
	admin.ClusterCheck
	Removed []admin.ObjectID `json:"removed,omitempty"`
}

func check() cli.Command {
	o := new(checkOptions)
	return cli.Command{
		Name: "check", About: "compare and repair the copies of all volumes, look for leaked objects", Letters: "aphvTf", Nodes: true, Privileged: true, Run: o.run,
		Options: []cli.Option{forceOption(&o.force), cli.Toggle("", "sweep", "remove the objects that no VDI refers to", &o.sweep)},
	}
}

func (o *checkOptions) run(ctx context.Context, s *cli.Session) error {
	bar, status := s.Bar(), cli.ExitFailure
	defer bar.Finish()
	c, err := s.Checks().Cluster(ctx, admin.ClusterCheckRequest{
		ForSweep: o.sweep, Progress: bar.Set,
		Begin: func(v admin.Volume) {
			if v.Kind == admin.KindSnapshot {
				s.Print("fix snapshot %s (id: %d, tag: \"%s\")\n", v.Name, v.SnapshotID, v.Tag)
			} else {
				s.Print("fix vdi %s\n", v.Name)
			}
		},
		End: func(c admin.Check, err error) {
			bar.Finish()
			if vdi.ShowCheck(s, c, err); err != nil {
				s.Warn("%v", err)
				status = cli.FailureOf(err).Status
			}
		},
	})
	if err != nil {
		return err
	}
	switch s.Result(checkReport{ClusterCheck: c}); {
	case len(c.Leaked) > 0:
		return o.handleLeaks(ctx, s, c)
	case c.Damaged:
		return cli.Quiet(status)
	}
	return nil
}

// handleLeaks lists the leaked objects, and removes them with --sweep.
func (o *checkOptions) handleLeaks(ctx context.Context, s *cli.Session, c admin.ClusterCheck) error {
	for _, id := range c.Leaked {
		s.Print("leaked object %v\n", id)
	}
	s.Print("found %d leaked object(s), which no VDI refers to\n", len(c.Leaked))
	if !o.sweep {
		return cli.Fail(cli.ExitFailure, "%s removes leaked objects", s.CommandLine("cluster check --sweep"))
	}
	if err := c.Sweepable(); err != nil {
		return err
	}
	if err := s.Ask(o.force, cli.Caution("Caution! Removed objects cannot be restored.", cli.Sure)); err != nil {
		return err
	}
	removed, err := s.Checks().Sweep(ctx, c)
	s.Result(checkReport{c, removed})
	for _, id := range removed {
		s.Print("removed object %v\n", id)
	}
	return err
}
