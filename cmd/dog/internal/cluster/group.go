// Package cluster has the commands of dog on the cluster as a whole: the groups cluster and key.
//
// Each command that has options has a function that declares it with them. A command that destroys data
// asks first, unless it is forced.
package cluster

import (
	"context"

	"sheepdog/cmd/dog/internal/cli"
	"sheepdog/sheep"
	"sheepdog/sheep/admin"
)

// Group returns the commands of dog cluster.
func Group() cli.Group {
	return cli.Group{Name: "cluster", About: "the cluster", Commands: []cli.Command{
		info(),
		{Name: "health", About: "show the health of the cluster, for people and monitors", Letters: "aphT", Run: showHealth},
		{Name: "members", About: "show the leader, voters and followers of the cluster", Letters: "aprhT", Run: listMembers},
		format(), secure(),
		{Name: "shutdown", About: "stop all daemons", Letters: "aphT", Run: shutdown},
		snapshot(), recovery(),
		{Name: "lock", About: "show or set whether a volume that is not shared has one writer at a time", Letters: "aphT", Args: "[on | off]", Max: 1, Run: locks},
		{Name: "deadline", About: "show or set how long clients wait for a request", Letters: "aphT", Args: "[<seconds> | forever]", Max: 1, Run: deadline},
		{Name: "min-parity", About: "show or set how many parity strips an erasure-coded write needs", Letters: "aphT", Args: "[0 | 1]", Max: 1, Run: minParity},
		{Name: "reweight", About: "adapt the vnodes to the sizes of the drives", Letters: "aphT", Run: reweight},
		check(), alterCopy(),
	}}
}

func forceOption(force *bool) cli.Option {
	return cli.Toggle("f", "force", "do not prompt for confirmation", force)
}

func copiesOption(p *sheep.Policy) cli.Option {
	return cli.Parsed("c", "copies", "specify the default data redundancy (number of copies)", p, cli.ParsePolicy)
}

func reweight(ctx context.Context, s *cli.Session) error { return s.Cluster().Reweight(ctx) }

func shutdown(ctx context.Context, s *cli.Session) error {
	switch err := s.Cluster().Shutdown(ctx); admin.CodeOf(err) {
	case "":
		return nil
	case admin.Unreachable:
		return cli.Fail(cli.ExitSystem, "failed to execute request")
	default:
		return cli.Fail(cli.ExitFailure, "failed to execute request, %s", admin.Reason(err))
	}
}
