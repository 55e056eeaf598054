package cluster

import (
	"cmp"
	"context"
	"strconv"

	"sheepdog/cmd/dog/internal/cli"
	"sheepdog/sheep"
	"sheepdog/sheep/admin"
)

func locks(ctx context.Context, s *cli.Session) error {
	if len(s.Args) > 0 {
		on, err := cli.ParseOnOff(s.Args[0])
		if err == nil {
			err = s.Cluster().SetLocks(ctx, on)
		}
		if err != nil {
			return err
		}
	}
	settings, err := s.Cluster().Settings(ctx)
	if err != nil {
		return err
	}
	s.Result(settings)
	s.Print("Cluster locks: %s\n", cli.OnOff(settings.Locks))
	return nil
}

func minParity(ctx context.Context, s *cli.Session) error {
	if len(s.Args) > 0 {
		strips, err := strconv.ParseUint(s.Args[0], 10, 1)
		if err != nil {
			return cli.BadUsage("Please specify 0 or 1, not '%s'", s.Args[0])
		}
		if err := s.Cluster().SetMinParity(ctx, uint32(strips)); err != nil {
			return err
		}
	}
	settings, err := s.Cluster().Settings(ctx)
	if err != nil {
		return err
	}
	if s.Result(settings); settings.MinParity == 0 {
		s.Print("Minimum parity: 0 (writes continue without parity; one more failure then loses data)\n")
	} else {
		s.Print("Minimum parity: 1 (writes wait while no zone is left for parity)\n")
	}
	return nil
}

func deadline(ctx context.Context, s *cli.Session) error {
	if len(s.Args) > 0 {
		d, err := cli.ParseDeadline(s.Args[0])
		if err == nil {
			err = s.Cluster().SetDeadline(ctx, d)
		}
		if err != nil {
			return err
		}
	}
	d, err := s.Cluster().Deadline(ctx)
	if err != nil {
		return err
	}
	s.Result(d)
	if s.Print("Cluster deadline: %s\n", cli.DeadlineText(d.Deadline)); d.Exceptions > 0 {
		s.Print("VDIs with a deadline of their own: %d\n", d.Exceptions)
	}
	return nil
}

func alterCopy() cli.Command {
	var policy sheep.Policy
	var force bool
	return cli.Command{
		Name: "alter-copy", About: "change the default redundancy", Letters: "aphTcf", Nodes: true,
		Options: []cli.Option{copiesOption(&policy), forceOption(&force)},
		Run: func(ctx context.Context, s *cli.Session) error {
			switch {
			case policy.Erasure():
				return cli.BadUsage("Changing redundancy level of erasure coded vdi is not supported yet.")
			case policy.Copies == 0:
				s.Print("The cluster's redundancy level is not specified, use %d as default.\n", admin.DefaultCopies)
			}
			return setCopies(ctx, s, cmp.Or(policy.Copies, admin.DefaultCopies), force)
		},
	}
}

func setCopies(ctx context.Context, s *cli.Session, copies uint8, force bool) error {
	if err := s.ConfirmCopies(force, int(copies)); err != nil {
		return err
	}
	old, err := s.Cluster().Copies(ctx)
	if err != nil {
		return err
	}
	if old == copies {
		return cli.Fail(cli.ExitFailure, "The cluster's redundancy level is already set to %d, nothing changed.", old)
	}
	if err := s.Ask(force, cli.Caution("Caution! Changing cluster's redundancy level will affect", "all the VDIs to be created later.", cli.Sure)); err != nil {
		return err
	}
	if err := s.Cluster().SetCopies(ctx, copies); err != nil {
		return err
	}
	s.Result(map[string]uint8{"from": old, "to": copies})
	s.Warn("The cluster's redundancy level is set to %d, the old one was %d.", copies, old)
	return nil
}
