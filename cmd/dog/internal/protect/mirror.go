package protect

import (
	"context"
	"io"
	"os"
	"strings"
	"time"

	"sheepdog/cmd/dog/internal/cli"
	"sheepdog/sheep/admin"
	"sheepdog/sheep/admin/mirror"
	"sheepdog/sheep/admin/schedule"
	"sheepdog/sheep/base/units"
)

func mirrors(s *cli.Session) mirror.Calls { return mirror.New(s.Client, mirror.Config{}) }

// SiteGroup returns the commands of dog site.
func SiteGroup() cli.Group {
	return cli.Group{Name: "site", About: "other clusters, for mirrors", Commands: []cli.Command{
		addSite(),
		{Name: "list", About: "list the other sites", Letters: "aphT", Privileged: true, Run: listSites},
		{
			Name: "remove", About: "forget a site that has no mirror", Args: "<site>", Letters: "aphT", Needs: 1, Max: 1, Privileged: true,
			Run: func(ctx context.Context, s *cli.Session) error {
				existed, err := mirrors(s).RemoveSite(ctx, s.Name())
				return showRemoval(s, existed, err, "site")
			},
		},
	}}
}

func addSite() cli.Command {
	var tokenFile, caFile string
	return cli.Command{
		Name: "add", About: "add another cluster, or change its addresses or credentials", Args: "<site> <url>...", Letters: "aphT", Needs: 1, Max: -1, Privileged: true,
		Options: []cli.Option{
			textOption("token-file", "has a token of that cluster (default: standard input)", &tokenFile),
			textOption("ca", "the authority of its certificates, as PEM\n(default: those of the system)", &caFile),
		},
		Run: func(ctx context.Context, s *cli.Session) (err error) {
			r := mirror.SiteRequest{Name: s.Name(), URLs: s.Args[1:]}
			if tokenFile == "" && s.Env.StdinWidth > 0 {
				return cli.BadUsage("Please specify --token-file, or pipe the token in")
			}
			if r.Token, err = readText(s, tokenFile); err == nil && caFile != "" {
				r.CA, err = readText(s, caFile)
			}
			if err != nil {
				return cli.Fail(cli.ExitSystem, "%v", err)
			}
			added, err := mirrors(s).AddSite(ctx, r)
			if err == nil {
				s.Result(added)
			}
			return worded(err)
		},
	}
}

// readText returns the content of a short file, or with an empty name that of standard input.
func readText(s *cli.Session, name string) (string, error) {
	in := s.Env.Stdin
	if name != "" {
		f, err := os.Open(name)
		if err != nil {
			return "", err
		}
		defer f.Close()
		in = f
	}
	text, err := io.ReadAll(io.LimitReader(in, 1<<20))
	return strings.TrimSpace(string(text)), err
}

// worded gives an error its exit status. It returns nil for nil.
func worded(err error) error {
	if admin.CodeOf(err) == admin.Invalid {
		return cli.Status(err, cli.ExitUsage, admin.Invalid)
	}
	return cli.Status(err, cli.ExitMissing, admin.NotFound)
}

func listSites(ctx context.Context, s *cli.Session) error {
	all, err := mirrors(s).Sites(ctx)
	if err != nil {
		return err
	}
	s.Result(all)
	const row = "%-16s %-16s  %s\n"
	s.Print(row, "Name", "Id", "URLs")
	for _, one := range all {
		s.Print(row, one.Name, one.ID, strings.Join(one.URLs, " "))
	}
	return nil
}

// MirrorGroup returns the commands of dog mirror.
func MirrorGroup() cli.Group {
	force := new(bool)
	named := func(name, about string, change func(mirror.Calls, context.Context, string) (mirror.Status, error)) cli.Command {
		return cli.Command{
			Name: name, About: about, Args: "<mirror>", Letters: "aphT", Needs: 1, Max: 1, Privileged: true, Guess: guessMirror,
			Run: func(ctx context.Context, s *cli.Session) error {
				status, err := change(mirrors(s), ctx, s.Name())
				return showMirror(s, status, err)
			},
		}
	}
	promote := named("promote", "make this site the primary", func(c mirror.Calls, ctx context.Context, name string) (mirror.Status, error) {
		return c.Promote(ctx, name, *force)
	})
	promote.Letters, promote.Options = "aphfT", []cli.Option{cli.Toggle("f", "force", "do not ask the other site, and abandon what it has not sent", force)}
	remove := named("remove", "end this site's part; the volumes stay", nil)
	remove.Run = func(ctx context.Context, s *cli.Session) error {
		existed, err := mirrors(s).Remove(ctx, s.Name())
		return showRemoval(s, existed, err, "mirror")
	}
	sync := named("sync", "send the changes now, and wait for that", nil)
	sync.Run = syncMirror
	return cli.Group{Name: "mirror", About: "copies of volumes at another site", Commands: []cli.Command{
		addMirror(),
		{Name: "status", About: "show the role and the lag of one mirror, or of all", Args: "[mirror]", Letters: "aphT", Max: 1, Privileged: true, Run: mirrorStatus, Guess: guessMirror},
		sync,
		named("demote", "make the volumes read-only, and send the last changes", mirror.Calls.Demote),
		promote,
		named("resync", "after a divergence: abandon the changes of this site", mirror.Calls.Resync),
		remove,
	}}
}

func guessMirror(ctx context.Context, s *cli.Session) (names []string) {
	all, _ := mirrors(s).List(ctx)
	for _, one := range all {
		names = append(names, one.Name)
	}
	return names
}

func addMirror() cli.Command {
	r := mirror.AddRequest{Pace: mirror.Pace{Every: admin.Duration(5 * time.Minute)}}
	return cli.Command{
		Name: "add", About: "keep a copy of volumes at another site, or change its pace", Args: "<mirror>", Letters: "aphT", Needs: 1, Max: 1, Privileged: true,
		Options: []cli.Option{
			textOption("to", "the other site", &r.Site),
			listOption("volume", "a volume; all are copied as of one instant (repeatable;\ndefault: the volume with the name of the mirror)", &r.Volumes),
			everyOption("the time between two rounds (default: 5m)", &r.Every),
			cli.Parsed("", "rate", "the most bytes per second on the link, such as 10M", &r.Rate, cli.ParseSize),
			cli.Parsed("", "copies", "the redundancy there: N or D:P (default: that of the site)", &r.Redundancy, cli.ParsePolicy),
		},
		Run: func(ctx context.Context, s *cli.Session) error {
			if r.Name = s.Name(); r.Site == "" {
				return cli.BadUsage("Please specify the other site with --to")
			}
			status, err := mirrors(s).Add(ctx, r)
			return showMirror(s, status, err)
		},
	}
}

func syncMirror(ctx context.Context, s *cli.Session) error {
	status, err := mirrors(s).Get(ctx, s.Name())
	if err == nil && status.Role != mirror.Primary {
		return cli.Fail(cli.ExitFailure, "This site is not the primary of %s: use the command at the other one", s.Name())
	}
	if err == nil {
		_, err = schedule.Of(s.Client).Run(ctx, schedule.MirrorPrefix+s.Name())
	}
	if err == nil {
		status, err = mirrors(s).Get(ctx, s.Name())
	}
	return showMirror(s, status, err)
}

func lagText(m mirror.Status) string {
	if m.Lag == nil {
		return "-"
	}
	return m.Lag.Short()
}

func showMirror(s *cli.Session, m mirror.Status, err error) error {
	if err != nil {
		return worded(err)
	}
	s.Result(m)
	pace, sent, site := "every "+m.Every.Short(), "", m.Site
	if m.Rate > 0 {
		pace += ", at most " + units.Human(m.Rate) + "/s"
	}
	if m.Role == mirror.Primary && m.Sent > 0 {
		sent = units.Human(m.Sent)
	}
	if site == "" {
		site = "unknown here: a switch needs 'dog site add'"
	}
	showFields(s, "Role", string(m.Role), "Other site", site, "Volumes", strings.Join(m.Volumes, ", "), "Rounds", pace,
		"State", m.State, "Error", m.Error, "Copy as of", timeOrDash(s, m.AsOf), "Lag", lagText(m), "Last sent", sent)
	return nil
}

func mirrorStatus(ctx context.Context, s *cli.Session) error {
	if len(s.Args) > 0 {
		status, err := mirrors(s).Get(ctx, s.Name())
		return showMirror(s, status, err)
	}
	all, err := mirrors(s).List(ctx)
	if err != nil {
		return err
	}
	s.Result(all)
	const row = "%-16s %-9s %-12s %-9s %8s  %s\n"
	s.Print(row, "Name", "Role", "Other site", "State", "Lag", "Volumes")
	for _, m := range all {
		s.Print(row, m.Name, string(m.Role), cli.Dash(m.Site), m.State, lagText(m), strings.Join(m.Volumes, ", "))
	}
	return nil
}
