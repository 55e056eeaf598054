package node

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"sheepdog/cmd/dog/internal/cli"
	"sheepdog/sheep/admin"
	"sheepdog/sheep/admin/listing"
	"sheepdog/sheep/base/units"
)

func recovery() cli.Command {
	var follow, watch bool
	show := func(ctx context.Context, s *cli.Session) error {
		switch {
		case follow:
			return followRecovery(ctx, s)
		case watch && !s.JSON:
			return watchRecovery(ctx, s)
		}
		list, err := s.Recovery().List(ctx)
		printRecoveries(s, list)
		return err
	}
	return cli.Command{
		Name: "recovery", About: "show or throttle the recovery of nodes", Letters: "aphPrwT", Args: "<max> <interval> [rate]",
		Options: []cli.Option{cli.Toggle("P", "progress", "follow the recovery of the node", &follow), watchOption(&watch)},
		Words: []cli.Command{
			{Name: "info", About: "show which nodes are in recovery (default)", ByDefault: true, Nodes: true, Run: show},
			{Name: "waiting", About: "show which objects cannot be brought up to date yet, and why", Nodes: true, Run: showWaiting},
			{Name: "set-throttle", About: "recover at most max objects per interval (milliseconds), and rate bytes a second", Nodes: true, Needs: 1, Max: 3, Run: setThrottle},
			{Name: "get-throttle", About: "show the recovery throttle", Nodes: true, Run: showThrottle},
		},
	}
}

func printRecoveries(s *cli.Session, list []admin.NodeRecovery) {
	s.Result(list)
	s.Header(listing.Recoveries)
	for _, r := range list {
		if s.Raw {
			s.Print("%d %v %d %d %d %d\n", r.ID, r.Node, r.VNodes, r.Zone, r.Finished, r.Total)
		} else {
			s.Print("%s%s\n", strings.TrimSuffix(listing.Recovery(r), "\n"), details(r))
		}
	}
}

// details returns the text after C's columns. Scripts cut the line by position, so new
// figures go at its end.
func details(r admin.NodeRecovery) string {
	var b strings.Builder
	if r.Total > 0 {
		fmt.Fprintf(&b, "  %d/%d objects", r.Finished, r.Total)
	}
	if r.Bytes > 0 {
		fmt.Fprintf(&b, ", %s fetched", units.Human(r.Bytes))
	}
	if r.Left > 0 && r.Rate > 0 {
		fmt.Fprintf(&b, ", %s/s", units.Human(r.Rate))
	}
	if r.ETA >= admin.Duration(time.Second) {
		fmt.Fprintf(&b, ", %s left", r.ETA.Short())
	}
	if len(r.WaitsFor) > 0 {
		fmt.Fprintf(&b, "; %s", waitText(r))
	}
	return b.String()
}

// waitText says how many objects wait, for which nodes, and for how long.
func waitText(r admin.NodeRecovery) string {
	if r.Waits == admin.Forever {
		return fmt.Sprintf("%d objects wait until %s is back", r.Waiting, strings.Join(r.WaitsFor, " or "))
	}
	return fmt.Sprintf("%d objects wait for %s for %s", r.Waiting, strings.Join(r.WaitsFor, " and "), r.Waits.Short())
}

// watchRecovery prints the table every second, until every node has finished or only waits for absent
// nodes. On a terminal each table overwrites the previous one.
func watchRecovery(ctx context.Context, s *cli.Session) error {
	for lines := 0; ; {
		list, failure := s.Recovery().List(ctx)
		switch {
		case list == nil:
			return failure
		case failure != nil:
			s.Warn("%v", failure) // and do not overwrite that
		case lines > 0 && s.Out.Terminal:
			s.Print("\x1b[%dA\x1b[J", lines)
		}
		printRecoveries(s, list)
		if err := s.Flush(); err != nil || failure == nil && !slices.ContainsFunc(list, func(r admin.NodeRecovery) bool { return !r.Stalled }) {
			return err
		}
		lines = strings.Count(listing.Recoveries, "\n") + len(list)
		if s.Env.Pause(ctx, time.Second) != nil {
			return nil // an interrupt is how watching ends
		}
	}
}

// followRecovery shows a progress bar for the entry node. It returns when that node has finished or only
// waits for absent nodes.
func followRecovery(ctx context.Context, s *cli.Session) error {
	bar := s.CountBar()
	defer bar.Finish()
	for phase := admin.Idle; ; {
		r, err := s.Recovery().Of(ctx, admin.Node{})
		switch {
		case err != nil:
			return err
		case r.Stalled:
			bar.Finish()
			s.Print("%s\n", waitText(r))
			return nil
		case !r.Active():
			return nil
		case r.Phase == admin.Running:
			bar.Set(r.Finished, r.Total)
		case r.Phase == phase:
		case r.Phase == admin.Preparing:
			s.Print("preparing a checked object list...\n")
		default:
			s.Print("notifying a completion of recovery...\n")
		}
		phase = r.Phase
		if err := s.Env.Pause(ctx, time.Second); err != nil {
			return err
		}
	}
}

func showWaiting(ctx context.Context, s *cli.Session) error {
	s.Header("  Id   Object            Since                Reason\n")
	list, err := s.Recovery().Waiting(ctx)
	s.Result(list)
	for _, w := range list {
		object, reason := "", strings.ReplaceAll(w.Reason, "\n", "; ")
		if w.Object != 0 {
			object = w.Object.String()
		}
		if s.Raw {
			s.Print("%d %s %d %s\n", w.ID, cli.Dash(object), w.Since.Unix(), reason)
		} else {
			s.Print("%4d   %-16s  %s  %s\n", w.ID, cmp.Or(object, "any other"), s.Time(w.Since, time.DateTime), reason)
		}
	}
	return err
}

func showThrottle(ctx context.Context, s *cli.Session) error {
	t, err := s.Recovery().Throttle(ctx)
	if err != nil {
		return err
	}
	s.Result(t)
	if s.Print("max (%d), interval (%d)", t.Max, t.Interval); t.Rate > 0 {
		s.Print(", rate (%d)", t.Rate)
	}
	s.Print("\n")
	return nil
}

// setThrottle lifts the rate limit unless there is a third argument.
func setThrottle(ctx context.Context, s *cli.Session) error {
	most, err := strconv.ParseUint(s.Args[0], 10, 32)
	if err != nil {
		return cli.Fail(cli.ExitUsage, "Invalid max (%s)", s.Args[0])
	}
	if len(s.Args) < 2 {
		return cli.Fail(cli.ExitUsage, "Invalid interval max (%d), interval ((null))", most)
	}
	interval, err := strconv.ParseUint(s.Args[1], 10, 63)
	if err != nil {
		return cli.Fail(cli.ExitUsage, "Invalid interval (%s)", s.Args[1])
	}
	var rate uint64
	if len(s.Args) > 2 {
		if rate, err = units.Parse(s.Args[2]); err != nil {
			return cli.Fail(cli.ExitUsage, "Invalid rate (%s)", s.Args[2])
		}
	}
	return cli.Status(s.Recovery().SetThrottle(ctx, admin.Throttle{Max: uint32(most), Interval: interval, Rate: rate}), cli.ExitUsage, admin.Invalid)
}
