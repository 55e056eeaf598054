package vdi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"sheepdog/cmd/dog/internal/cli"
	"sheepdog/cmd/dog/internal/local"
	"sheepdog/sheep"
	"sheepdog/sheep/admin"
)

// objectOptions are the options of vdi object and vdi track.
type objectOptions struct {
	admin.ObjectRequest
	force bool
}

func object() cli.Command {
	o := new(objectOptions)
	return cli.Command{
		Name: "object", About: "show the objects of a volume", Letters: "isafphvT", Args: "<vdiname>",
		Options: []cli.Option{indexOption(&o.Index), snapshotOption(&o.Ref), forceOption(&o.force)},
		Words: []cli.Command{
			{Name: "location", About: "show which nodes have an object", Nodes: true, Needs: 1, Max: 1, Run: o.locate},
			{Name: "map", About: "show which objects are allocated", Needs: 1, Max: 1, Run: o.showMap},
			{Name: "accept-loss", About: "accept the loss of an object (-i) that no node can read", Nodes: true, Needs: 1, Max: 1, Run: o.acceptLoss},
			{Name: "dump-inode", About: "print the inode in a local file", Needs: 1, Max: 1, Local: true, Run: local.DumpInode},
		},
	}
}

func track() cli.Command {
	o := new(objectOptions)
	return cli.Command{
		Name: "track", About: "show where an object was in each epoch", Letters: "isaphovT", Args: "<vdiname>", Nodes: true, Needs: 1, Max: 1, Run: o.track,
		Options: []cli.Option{indexOption(&o.Index), snapshotOption(&o.Ref), oidOption(&o.ID)},
	}
}

// request asks for details only with -v and --json. Without them the output stays that of C's dog.
func (o *objectOptions) request(s *cli.Session) admin.ObjectRequest {
	o.Name, o.Details = s.Name(), s.Verbose || s.JSON
	return o.ObjectRequest
}

// noObject ends a command whose index names no object. C's dog says that on standard output.
func noObject(s *cli.Session, err error) error {
	switch {
	case errors.Is(err, admin.ErrHole):
		s.Result(nil)
		s.Print("%v\n", err)
		return nil
	case errors.Is(err, admin.ErrIndex) && !s.JSON:
		s.Print("%v\n", err)
		return cli.Quiet(cli.ExitFailure)
	}
	return err
}

func (o *objectOptions) locate(ctx context.Context, s *cli.Session) error {
	l, err := s.Checks().Locate(ctx, o.request(s))
	if err != nil {
		return noObject(s, err)
	}
	if s.Result(l); o.Index == nil {
		s.Print("Looking for the inode object 0x%x with %d nodes\n\n", uint32(l.Volume), len(l.Nodes))
	} else {
		s.Print("Looking for the object %v (vid 0x%x idx %d, %d copies) with %d nodes\n\n", l.ID, uint32(l.Volume), *o.Index, l.Copies, len(l.Nodes))
	}
	for _, n := range l.Nodes {
		switch {
		case n.Error != nil:
			s.Print("%v\n", n.Error)
		case n.Has:
			s.Print("%s has the object\n", n.Node)
		default:
			s.Print("%s doesn't have the object\n", n.Node)
		}
	}
	printStrips(s, l.Redundancy, l.Strips)
	if l.Copies > len(l.Nodes) {
		s.Print("\nBecause number of nodes (%d) is less than number of copies (%d), the object should be located at every nodes.\n", len(l.Nodes), l.Copies)
	} else {
		s.Print("\nAccording to sheepdog algorithm, the object should be located at:\n%s\n", strings.Join(l.Expected, " "))
	}
	switch {
	case l.Ownership == nil:
	case l.Owner == "":
		s.Print("\nno gateway owns the VDI: the first that writes will\n")
	default:
		s.Print("\nthe VDI is owned by the gateway %s, generation %d\n", l.Owner, l.Generation)
	}
	return nil
}

func printStrips(s *cli.Session, p sheep.Policy, rows []admin.Strip) {
	if len(rows) > 0 {
		s.Print("\nThe current strips (%v):\n", p)
	}
	for _, r := range rows {
		s.Print("%2d %-6s %s\n", r.Index, r.Kind, cmp.Or(r.Node, "missing"))
	}
}

func (o *objectOptions) showMap(ctx context.Context, s *cli.Session) error {
	entries, err := s.Checks().Map(ctx, o.request(s))
	if err != nil {
		return noObject(s, err)
	}
	s.Result(entries)
	s.Print("Index       VID\n")
	for _, e := range entries {
		s.Print("%08d %8x\n", e.Index, uint32(e.Owner))
	}
	return nil
}

func (o *objectOptions) track(ctx context.Context, s *cli.Session) error {
	t, err := s.Checks().Track(ctx, o.request(s))
	if err != nil {
		return noObject(s, err)
	}
	switch s.Result(t); {
	case o.ID != nil:
		s.Print("Tracking the object %v (the inode vid 0x%x) with %d nodes\n", t.ID, uint32(t.Volume), len(s.Members))
	case o.Index != nil:
		s.Print("Tracking the object %v (the inode vid 0x%x idx %d) with %d nodes\n", t.ID, uint32(t.Volume), *o.Index, len(s.Members))
	default:
		s.Print("Tracking the inode object 0x%x with %d nodes\n", uint32(t.Volume), len(s.Members))
	}
	for _, e := range t.Epochs {
		s.Print("\nobj %v locations at epoch %d, copies = %d\n", t.ID, e.Epoch, t.Copies)
		s.Print("---------------------------------------------------\n")
		for _, node := range e.Nodes {
			s.Print("%s\n", node)
		}
	}
	printStrips(s, t.Redundancy, t.Strips)
	return nil
}

func (o *objectOptions) acceptLoss(ctx context.Context, s *cli.Session) error {
	if o.Index == nil {
		return cli.BadUsage("Please name the object: --index")
	}
	l, err := s.Checks().InspectLoss(ctx, named(s, o.Ref), *o.Index)
	if err != nil {
		return err
	}
	printLoss(s, l)
	if err := s.Ask(o.force, cli.Caution("Caution! What it had cannot be had back then,", "even if absent nodes return.", cli.Sure)); err != nil {
		return err
	}
	n, err := s.Checks().AcceptLoss(ctx, l)
	if err != nil {
		return err
	}
	s.Result(l)
	s.Print("The loss of object %v is accepted; the log of %v tells of it.\n", l.Object, n)
	return nil
}

// printLoss prints the lost range, the affected VDIs, and the future content.
func printLoss(s *cli.Session, l admin.Loss) {
	s.Print("Object %v, bytes %d to %d of %s, cannot be read: %s\n", l.Object, l.Offset, l.Offset+l.Length-1, s.Name(), l.Reason)
	var users []string
	for _, u := range l.Users {
		if u.SnapshotID != 0 {
			u.Name = fmt.Sprintf("%s (snapshot %d, tag \"%s\")", u.Name, u.SnapshotID, u.Tag)
		}
		users = append(users, u.Name)
	}
	if len(users) > 0 {
		s.Print("It is lost to: %s\n", strings.Join(users, ", "))
	}
	if l.Replacement != 0 {
		s.Print("It will read as object %v, what was there before.\n", l.Replacement)
	} else {
		s.Print("It will read as zeroes.\n")
	}
}
