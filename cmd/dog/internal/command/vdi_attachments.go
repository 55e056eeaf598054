package command

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/listing"
)

// An accessView is listing.Attachments or listing.Blocklist.
type accessView func(name string, a sheep.DiskAccess) listing.Access

// vdiAttachments lists the attached clients, the allowed machines and the shared disks.
func vdiAttachments(ctx context.Context, s *session) error {
	return s.listAccess(ctx, listing.Attachments, func(a listing.Access) bool { return len(a.Holders) > 0 || a.Shared })
}

// vdiBlocklistList lists the clients and the machines that are kept off disks.
func vdiBlocklistList(ctx context.Context, s *session) error {
	return s.listAccess(ctx, listing.Blocklist, func(a listing.Access) bool { return len(a.Holders) > 0 })
}

// listAccess prints the disk that the command names, or else all notable disks.
func (s *session) listAccess(ctx context.Context, view accessView, notable func(listing.Access) bool) error {
	if len(s.args) > 0 {
		a, err := s.access(ctx)
		if err != nil {
			return err
		}
		return s.printAccess([]listing.Access{view(s.name(), a)})
	}
	all, err := s.Attachments(ctx)
	if err != nil {
		return s.accessFailed(err)
	}
	disks := []listing.Access{}
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if a := view(name, all[name]); notable(a) {
			disks = append(disks, a)
		}
	}
	return s.printAccess(disks)
}

// printAccess prints a table of disks. Its raw form has only the holders.
func (s *session) printAccess(disks []listing.Access) error {
	switch {
	case s.opts.json:
		return s.writeJSON(disks)
	case s.opts.raw:
		for _, d := range disks {
			for _, h := range d.Holders {
				s.print("%s %s %s %s %d %s\n", escape(d.Name), d.Mode(), h.Holder, h.State, h.Since.Unix(), cmp.Or(h.Node, "-"))
			}
		}
	default:
		s.print("%s", listing.Accesses)
		for _, d := range disks {
			s.print("%s", d.Lines(s.app.env.Location))
		}
	}
	return nil
}

// vdiBlocklistClear takes one holder off the blocklist of a disk, or all.
func vdiBlocklistClear(ctx context.Context, s *session) (err error) {
	var holder string
	if len(s.args) > 1 {
		if holder, err = s.holder(ctx, s.args[1]); err != nil {
			return err
		}
	}
	before, err := s.access(ctx)
	if err != nil {
		return err
	}
	if err := s.SetAccess(ctx, s.name(), sheep.OrderUnblock, holder); err != nil {
		return s.accessFailed(err)
	}
	var cleared, left listing.Access
	for _, h := range listing.Blocklist(s.name(), before).Holders {
		if holder == "" || h.Is(holder) {
			cleared.Holders = append(cleared.Holders, h)
		} else {
			left.Holders = append(left.Holders, h)
		}
	}
	s.print("Taken off the blocklist of %s: %s\n", s.name(), holderText(cleared))
	if len(left.Holders) > 0 {
		s.print("Still on it: %s\n", holderText(left))
	}
	return nil
}

// guessHolders returns a function that completes the holders of the disk in a view.
func guessHolders(view accessView) func(context.Context, *session) []string {
	return func(ctx context.Context, s *session) []string {
		all, _ := s.Attachments(ctx) // after an error there is nothing to offer
		return view(s.name(), all[s.name()]).Words()
	}
}

// guessMachines completes the addresses of the nodes.
func guessMachines(ctx context.Context, s *session) []string {
	m, _ := s.Membership(ctx) // after an error there is nothing to offer
	var machines []string
	for _, n := range m.Nodes {
		machines = append(machines, n.Addr.Addr().String())
	}
	return slices.Compact(machines)
}

func guessOnOff(context.Context, *session) []string { return []string{"on", "off"} }
