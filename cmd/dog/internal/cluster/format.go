package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"sheepdog/cmd/dog/internal/cli"
	"sheepdog/sheep/admin"
)

// formatOptions are the options of cluster format.
type formatOptions struct {
	admin.FormatRequest
	force bool // skips the question about the volumes, but not that about too few zones
}

func format() cli.Command {
	o := &formatOptions{FormatRequest: admin.FormatRequest{Store: admin.DefaultStore}}
	return cli.Command{
		Name: "format", About: "format the cluster, which destroys all volumes", Letters: "bcltaphzTVRfF", Nodes: true, Run: o.run,
		Options: []cli.Option{
			copiesOption(&o.Redundancy), forceOption(&o.force),
			cli.Parsed("b", "store", "choose the backend store (default: plain)", &o.Store, parseStore),
			cli.Toggle("F", "avoid-diskfull", "do not recover what would fill drives", &o.AvoidDiskFull),
			cli.Toggle("l", "lock", "let a VDI be opened by one user at a time", &o.Locks),
			cli.Toggle("R", "recyclevid", "use the numbers of deleted VDIs again", &o.RecycleIDs),
			cli.Toggle("t", "strict", "refuse to write while copies are missing", &o.Strict),
			cli.Parsed("z", "block_size_shift", "make data objects of 2^this bytes by default, 20 to 31", &o.BlockShift, cli.ParseShift),
			cli.Toggle("V", "fixedvnodes", "let each node choose how many vnodes it has", &o.FixedVNodes),
		},
	}
}

func parseStore(s string) (string, error) {
	switch {
	case len(s) > 15 || s == "":
		return "", cli.Fail(cli.ExitFailure, "Invalid store name '%s'", s)
	case s == "farm": // the default of C Sheepdog 0.4 and 0.5, which plain has replaced
		return admin.DefaultStore, nil
	}
	return s, nil
}

func (o *formatOptions) run(ctx context.Context, s *cli.Session) error {
	zones, err := s.Cluster().PrepareFormat(ctx, o.FormatRequest)
	if err != nil {
		return err
	}
	switch width := cmp.Or(o.Redundancy.Width(), admin.DefaultCopies); {
	case width <= zones.Storing:
	case o.Redundancy.Width() <= zones.All: // C's dog counts gateways, so scripts expect no question
		s.Hint("The cluster has only %d zones: objects have fewer than %d copies until there are more", zones.Storing, width)
	default:
		if err := s.Confirm(fmt.Sprintf("Number of copies (%d) is larger than number of zones (%d).\n%s", width, zones.Storing, cli.Sure)); err != nil {
			return err
		}
	}
	if !o.force {
		if err := confirmLoss(ctx, s); err != nil {
			return err
		}
	}
	s.Print("using backend %s store\n", o.Store)
	err = s.Cluster().Format(ctx, o.FormatRequest)
	if e, ok := errors.AsType[*admin.StoreError](err); ok {
		s.Print("Available stores:\n%s\n%s \n", strings.Repeat("-", 39), strings.Join(e.Available, " "))
	}
	if err == nil || admin.CodeOf(err) == admin.Unsupported {
		return err
	}
	return cli.Status(err, cli.ExitSystem, admin.CodeOf(err))
}

// confirmLoss asks for confirmation if the cluster has VDIs, even deleted ones.
func confirmLoss(ctx context.Context, s *cli.Session) error {
	empty, err := s.Cluster().IsEmpty(ctx)
	if err != nil {
		return err
	}
	return s.Ask(empty, cli.Caution("Caution! The cluster is not empty.", cli.Sure))
}
