package vdi

import (
	"context"
	"slices"

	"sheepdog/cmd/dog/internal/cli"
	"sheepdog/sheep/admin"
	"sheepdog/sheep/admin/listing"
)

// An accessView is Attachments.List or Attachments.Blocklist.
type accessView func(admin.Attachments, context.Context, string) ([]admin.Access, error)

func attachments() cli.Command {
	return cli.Command{
		Name: "attachments", About: "list the clients that have volumes, the allowed machines, and the shared volumes",
		Letters: "aprhT", Args: "[vdiname]", Max: 1, Run: accessView(admin.Attachments.List).print,
	}
}

// print prints a table of volumes. Its raw form has only the holders.
func (view accessView) print(ctx context.Context, s *cli.Session) error {
	list, err := view(s.Attachments(), ctx, s.Arg(0))
	if err != nil {
		return err
	}
	s.Result(list)
	s.Header(listing.Accesses)
	for _, a := range list {
		if !s.Raw {
			s.Print("%s", listing.Access(a, s.Env.Location))
			continue
		}
		for _, h := range a.Holders {
			s.Print("%s %s %s %s %d %s\n", cli.Escape(a.Name), listing.Mode(a), h.Holder, h.State, h.Since.Unix(), cli.Dash(h.Node))
		}
	}
	return nil
}

// guess completes the holders of a volume.
func (view accessView) guess(ctx context.Context, s *cli.Session) []string {
	list, err := view(s.Attachments(), ctx, s.Name())
	if err != nil || len(list) == 0 {
		return nil
	}
	return list[0].Holders.Words()
}

func attach() cli.Command {
	return cli.Command{
		Name: "attach", About: "allow a volume to a machine, and keep off the machines that are not allowed",
		Letters: "aphT", Args: "<vdiname> <machine>", Nodes: true, Needs: 2, Max: 2, Second: guessMachines,
		Run: func(ctx context.Context, s *cli.Session) error {
			allowed, err := s.Attachments().Allow(ctx, s.Name(), s.Args[1])
			if err != nil {
				return err
			}
			s.Result(allowed)
			printAllowed(s, allowed)
			return nil
		},
	}
}

// guessMachines completes the addresses of the nodes.
func guessMachines(ctx context.Context, s *cli.Session) (machines []string) {
	nodes, _ := s.Nodes().List(ctx) // after an error there is nothing to offer
	for _, n := range nodes {
		machines = append(machines, n.Host.String())
	}
	return slices.Compact(machines)
}

func printAllowed(s *cli.Session, machines admin.Holders) {
	if len(machines) > 0 {
		s.Print("Only these machines may open %s: %s\n", s.Name(), machines.String())
	} else {
		s.Print("Every machine that is not on the blocklist may open %s.\n", s.Name())
	}
}

func detach() cli.Command {
	return cli.Command{
		Name: "detach", About: "take a volume from a client or a machine, and put that on the blocklist", Letters: "aphT",
		Args: "<vdiname> <client|machine>", Nodes: true, Needs: 2, Max: 2, Run: runDetach, Second: accessView(admin.Attachments.List).guess,
	}
}

// runDetach says what has happened to the clients. A holder without a client is a fence in advance, a
// repeated command, or a mistake.
func runDetach(ctx context.Context, s *cli.Session) error {
	d, err := s.Attachments().Detach(ctx, s.Name(), s.Args[1])
	if err != nil {
		return err
	}
	s.Result(d)
	for _, h := range d.Detached {
		s.Print("Detached %s from %s.\n", h.Holder, s.Name())
	}
	if len(d.Detached) > 0 {
		s.Print("%s\n", admin.FenceAdvice(s.Name(), d.Holder))
	} else {
		s.Print("%s is on the blocklist of %s; %s admits it again.\n", d.Holder, s.Name(), s.CommandLine("vdi blocklist clear", s.Name(), d.Holder))
		if len(d.Remaining) > 0 {
			s.Warn("No client was detached. These still have %s: %s", s.Name(), d.Remaining.String())
		}
	}
	if d.Allowed != nil {
		printAllowed(s, *d.Allowed)
	}
	return nil
}

func blocklist() cli.Command {
	view := accessView(admin.Attachments.Blocklist)
	return cli.Command{
		Name: "blocklist", About: "show or admit the clients and machines that are kept off volumes", Letters: "aprhT", Args: "[vdiname [client|machine]]",
		Words: []cli.Command{
			{Name: "list", About: "list the blocklists, or that of one volume (default)", ByDefault: true, Max: 1, Run: view.print},
			{Name: "clear", About: "take a client, a machine or everybody off the blocklist of a volume", Nodes: true, Needs: 1, Max: 2, Run: unblock, Second: view.guess},
		},
	}
}

func unblock(ctx context.Context, s *cli.Session) error {
	a, err := s.Attachments().Unblock(ctx, s.Name(), s.Arg(1))
	if err != nil {
		return err
	}
	s.Result(a)
	s.Print("Taken off the blocklist of %s: %s\n", s.Name(), a.Admitted.String())
	if len(a.Admitted) > 0 {
		s.Print("A client that is still connected must open %s anew before it can write.\n", s.Name())
	}
	if len(a.Blocked) > 0 {
		s.Print("Still on it: %s\n", a.Blocked.String())
	}
	return nil
}

func share() cli.Command {
	return cli.Command{
		Name: "share", About: "show or set whether several clients may write a volume at the same time", Letters: "aphT", Args: "<vdiname> [on | off]", Needs: 1, Max: 2,
		Second: func(context.Context, *cli.Session) []string { return []string{"on", "off"} },
		Run: func(ctx context.Context, s *cli.Session) error {
			if len(s.Args) > 1 {
				on, err := cli.ParseOnOff(s.Args[1])
				if err == nil {
					err = s.Attachments().SetSharing(ctx, s.Name(), on)
				}
				if err != nil {
					return err
				}
			}
			sharing, err := s.Attachments().Sharing(ctx, s.Name())
			if err != nil {
				return err
			}
			state := cli.OnOff(sharing.Shared)
			if s.Result(sharing); !sharing.Locks {
				state = "on, as of every volume while the cluster's locks are off"
			}
			s.Print("Sharing of %s: %s\n", s.Name(), state)
			return nil
		},
	}
}
