package cluster

import (
	"context"
	"fmt"
	"net/netip"
	"strings"
	"time"

	"sheepdog/cmd/dog/internal/cli"
	"sheepdog/sheep/admin"
)

func recovery() cli.Command {
	var force bool
	return cli.Command{
		Name: "recover", About: "control recovery", Letters: "afphT", Options: []cli.Option{forceOption(&force)},
		Words: []cli.Command{
			{Name: "force", About: "run without the members that are missing", Run: func(ctx context.Context, s *cli.Session) error { return forceRecovery(ctx, s, force) }},
			{Name: "enable", About: "recover after membership changes", Run: switchRecovery(true, "enable")},
			{Name: "disable", About: "do not recover after membership changes", Run: switchRecovery(false, "disable")},
			{Name: "delay", About: "show or set how long recovery waits for an absent node", Max: 1, Run: delay},
		},
	}
}

func forceRecovery(ctx context.Context, s *cli.Session, force bool) error {
	f, question := s.Recovery().PrepareForce(ctx), forceQuestion
	if f.NoMajority {
		question += majorityWarning(f)
	}
	if err := s.Ask(force, question+cli.Sure); err != nil {
		return err
	}
	if f.NoMajority {
		s.Print("The nodes that are left begin anew ...\n")
		s.Out.Show()
	}
	return s.Recovery().Force(ctx, f)
}

// majorityWarning explains what a forced recovery without a majority gives up.
func majorityWarning(l admin.ForcedRecovery) string {
	return fmt.Sprintf("This cluster has lost the majority of its voters. It would continue with\n%s"+
		"and abandon for ever\n%s"+
		"Lost are objects that only those have, what clients wrote and did not flush, and\n"+
		"what was changed while the others could not be heard of. Make sure that the nodes\n"+
		"that are abandoned do not run: where they cannot be reached from here, they might be\n"+
		"a cluster of their own. They may be started again later; they join as new nodes.\n\n",
		listed(l.Kept), listed(l.Gone))
}

func listed(nodes []netip.AddrPort) string {
	var b strings.Builder
	for _, n := range nodes {
		fmt.Fprintf(&b, "  - %v\n", n)
	}
	return b.String()
}

const forceQuestion = "Caution! Please try starting all the cluster nodes normally before\n" +
	"forcing a recovery: what only the missing nodes have will be lost.\n\n" +
	"It is meant for three cases:\n" +
	"  - nodes of the last epoch are gone for good;\n" +
	"  - objects wait for a drive that is gone for good (see dog node recovery waiting); or\n" +
	"  - nodes refuse to start after a shutdown.\n\n"

func switchRecovery(on bool, word string) func(context.Context, *cli.Session) error {
	return func(ctx context.Context, s *cli.Session) error {
		err := s.Recovery().SetEnabled(ctx, on)
		if err == nil {
			s.Print("Cluster recovery: %s\n", word)
		}
		return err
	}
}

func delay(ctx context.Context, s *cli.Session) error {
	if len(s.Args) > 0 {
		d, err := parseDelay(s.Args[0])
		if err == nil {
			err = s.Recovery().SetDelay(ctx, d)
		}
		if err != nil {
			return err
		}
	}
	d, err := s.Recovery().Delay(ctx)
	if err != nil {
		return err
	}
	text := "off"
	if s.Result(d); d.Delay != 0 {
		text = d.Delay.Short()
	}
	s.Print("Cluster recovery delay: %s\n", text)
	for _, a := range d.Absent {
		s.Print("%v\n", a)
	}
	return nil
}

func parseDelay(arg string) (time.Duration, error) {
	if arg == "off" || arg == "0" {
		return 0, nil
	}
	return cli.ParseDuration(arg)
}
