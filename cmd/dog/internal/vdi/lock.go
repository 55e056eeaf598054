package vdi

import (
	"cmp"
	"context"
	"time"

	"sheepdog/cmd/dog/internal/cli"
	"sheepdog/sheep"
	"sheepdog/sheep/admin"
	"sheepdog/sheep/admin/listing"
)

func lock() cli.Command {
	var ref admin.Ref
	unlock := func(ctx context.Context, s *cli.Session) error { return s.Attachments().Unlock(ctx, named(s, ref)) }
	return cli.Command{
		Name: "lock", About: "show or break the locks of volumes", Letters: "saphvT", Args: "[vdiname]", Options: []cli.Option{snapshotOption(&ref)},
		Words: []cli.Command{
			{Name: "list", About: "list locked volumes", Run: listLocks},
			{Name: "unlock", About: "break the lock of a volume, and put its clients on the blocklist", Needs: 1, Max: 1, Run: unlock},
		},
	}
}

// listLocks adds the attachments with -v and --json, also those of a cluster without locks.
func listLocks(ctx context.Context, s *cli.Session) error {
	locks, err := s.Attachments().Locks(ctx, admin.LocksRequest{Clients: s.Verbose || s.JSON})
	if err != nil {
		return err
	}
	if s.Result(locks); s.Verbose {
		printHolders(s, locks)
		return nil
	}
	s.Print("  Name         Id  VDI id  Tag            Owner node(s)\n")
	for _, l := range locks {
		s.Print("%s %-8s  %5d  %6s  %-13s  %s\n", listing.Flag(l.Kind), l.Name, l.SnapshotID, l.ID, l.Tag, l.Summary)
	}
	return nil
}

// printHolders prints a line for each holder, with its client and the time of locking.
func printHolders(s *cli.Session, rows []admin.Lock) {
	s.Print("  Name         Id  VDI id  Tag            Node                  Since                Client\n")
	for _, r := range rows {
		for _, h := range r.Holders {
			since := "-"
			if !h.Since.IsZero() {
				since = s.Time(h.Since, time.DateTime)
			}
			client := cli.Dash(cmp.Or(h.Holder, h.Client))
			if h.State == string(sheep.Away) {
				client += " (away)"
			}
			s.Print("%s %-8s  %5d  %6s  %-13s  %-20s  %-19s  %s\n", listing.Flag(r.Kind), r.Name, r.SnapshotID, r.ID, r.Tag, h.Node, since, client)
		}
	}
}
