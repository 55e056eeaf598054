package node

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"sheepdog/cmd/dog/internal/cli"
	"sheepdog/sheep"
	"sheepdog/sheep/admin"
	"sheepdog/sheep/admin/listing"
)

// driveOptions are the options of node md.
type driveOptions struct{ all, force bool }

func drives() cli.Command {
	o := new(driveOptions)
	return cli.Command{
		Name: "md", About: "show or change the drives of a node", Letters: "aprAfhT", Args: "[drives | objects]",
		Options: []cli.Option{cli.Toggle("A", "all", "show the drives of all nodes", &o.all), forceOption(&o.force)},
		Words: []cli.Command{
			{Name: "info", About: "show the drives", Nodes: true, Run: o.list},
			{Name: "plug", About: "add drives", Needs: 1, Max: 1, Run: o.plug},
			{Name: "unplug", About: "move the objects off drives, and remove the drives", Needs: 1, Max: 1, Run: o.unplug},
			{Name: "salvage", About: "take last copies that cannot be read as they are: all, or the objects named", Max: 1, Run: o.salvage},
		},
	}
}

func (o *driveOptions) list(ctx context.Context, s *cli.Session) error {
	s.Header(listing.Drives)
	all, nodes := []admin.Drive{}, s.Members
	if !o.all {
		nodes = []admin.Node{{}} // the entry node
	}
	for _, n := range nodes {
		list, err := s.Drives().List(ctx, n.Addr())
		if err != nil {
			return err
		}
		if all = append(all, list...); o.all {
			s.Header(fmt.Sprintf("Node %d:\n", n.ID))
		}
		for _, d := range list {
			if s.Raw {
				s.Print("%s %d %d %d %d %d%% %s\n", d.Node, d.ID, d.Size, d.Used, d.Free, d.Percent(), d.Path)
			} else {
				s.Print("%s", listing.Drive(d))
			}
		}
	}
	s.Result(all)
	return nil
}

func (o *driveOptions) plug(ctx context.Context, s *cli.Session) error {
	paths := strings.Split(s.Args[0], ",")
	risk, warning := s.Drives().Risk(ctx, paths...), "Caution! Objects will move to the plugged directories."
	if risk.Purges {
		warning = "Caution! The directories to be plugged will be purged."
	}
	if err := o.confirm(s, risk, "If the directory is empty, plugging it abandons the drive.", warning); err != nil {
		return err
	}
	return s.Drives().Plug(ctx, paths...)
}

func (o *driveOptions) unplug(ctx context.Context, s *cli.Session) error {
	paths := strings.Split(s.Args[0], ",")
	if err := o.confirm(s, s.Drives().Risk(ctx, paths...), "Unplugging abandons the drive.", "Caution! Recovery will be triggered after unplugging."); err != nil {
		return err
	}
	bar := s.Bar()
	defer bar.Finish()
	return s.Drives().Unplug(ctx, bar.Set, paths...)
}

// confirm names the objects that depend on failed drives, and asks.
func (o *driveOptions) confirm(s *cli.Session, risk admin.DriveRisk, effect, warning string) error {
	for _, path := range slices.Sorted(maps.Keys(risk.Lost)) {
		s.Warn("%d objects of the failed drive %s are still unreadable on node %s.", risk.Lost[path], path, s.EntryName())
		s.Warn("%s Keep its files: they may be the only copies, and plug takes them back.", effect)
	}
	return s.Ask(o.force, cli.Caution(warning, cli.Sure))
}

// salvage first shows what is in doubt. With --json it only lists.
func (o *driveOptions) salvage(ctx context.Context, s *cli.Session) error {
	all, err := salvageable(ctx, s)
	if err != nil {
		return err
	}
	if s.Result(all); len(all) == 0 || s.JSON {
		s.Print("Node %s has no copy to salvage.\n", s.EntryName())
		return nil
	}
	for _, d := range all {
		s.Print("%s\n", describeDoubts(d))
	}
	possible := slices.DeleteFunc(slices.Clone(all), func(d admin.Doubtful) bool { return d.Problem != "" })
	if err := s.Ask(o.force || len(possible) == 0, cli.Caution("Caution! Clients will read these ranges without an error,", "and may get old or wrong data.", cli.Sure)); err != nil {
		return err
	}
	for _, d := range possible {
		if err := s.Drives().Salvage(ctx, d.Object); err != nil {
			return err
		}
		s.Print("Object %v is salvaged.\n", d.Object)
	}
	if left := len(all) - len(possible); left > 0 {
		return cli.Fail(cli.ExitFailure, "%d objects stay unreadable on node %s", left, s.EntryName())
	}
	return nil
}

// salvageable returns the copies that the argument names, or all.
func salvageable(ctx context.Context, s *cli.Session) ([]admin.Doubtful, error) {
	var ids []admin.ObjectID
	for name := range strings.FieldsFuncSeq(s.Arg(0), func(c rune) bool { return c == ',' }) {
		id, err := sheep.ParseObjectID(name)
		if err != nil {
			return nil, cli.BadUsage("%q is no object: name objects as dog node md salvage prints them", name)
		}
		ids = append(ids, admin.ObjectID(id))
	}
	return s.Drives().Salvageable(ctx, ids...)
}

// describeDoubts returns the line for one copy. The ranges of a data object are those of its VDI.
func describeDoubts(d admin.Doubtful) string {
	id := sheep.ObjectID(d.Object)
	what, base := fmt.Sprintf("Object %v (%v of VDI %v)", id, id.Kind(), id.VDI()), uint64(0)
	of := "the object"
	if id.Kind() == sheep.KindData {
		of, base = "the VDI", uint64(id.Index())*uint64(d.Size)
	}
	var ranges []string
	for _, r := range d.Doubts {
		ranges = append(ranges, fmt.Sprintf("%d to %d", base+r.Start, base+r.End-1))
	}
	switch {
	case d.Problem != "":
		return what + " cannot be salvaged: " + d.Problem
	case len(ranges) == 0:
		return what + ": nothing is in doubt"
	}
	return fmt.Sprintf("%s: in doubt are the bytes %s of %s", what, strings.Join(ranges, ", "), of)
}
