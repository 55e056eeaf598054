package command

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/report"
)

// nodeMDSalvage makes the entry node take last copies as they are. It first shows what is in doubt.
func nodeMDSalvage(ctx context.Context, s *session) error {
	all, err := s.salvageable(ctx)
	if err != nil {
		return err
	}
	if s.opts.json { // only the list
		return s.writeJSON(all)
	}
	if len(all) == 0 {
		s.print("Node %s has no copy to salvage.\n", s.entryName())
		return nil
	}
	for _, d := range all {
		s.print("%s\n", describeDoubts(d))
	}
	possible := slices.DeleteFunc(slices.Clone(all), func(d report.Doubtful) bool { return d.Problem != "" })
	if len(possible) > 0 && !s.opts.force {
		if err := s.confirm(caution("Caution! Clients will read these ranges without an error,", "and may get old or wrong data.", sure)); err != nil {
			return err
		}
	}
	for _, d := range possible {
		if err := s.Salvage(ctx, d.ID); err != nil {
			return failed(err, "Node %s cannot salvage object %v: %s", s.entryName(), d.ID, remote.Text(err))
		}
		s.print("Object %v is salvaged.\n", d.ID)
	}
	if left := len(all) - len(possible); left > 0 {
		return fail(ExitFailure, "%d objects stay unreadable on node %s", left, s.entryName())
	}
	return nil
}

// salvageable returns the copies that the arguments name, or all.
func (s *session) salvageable(ctx context.Context) (report.Salvageable, error) {
	var ids []sheep.ObjectID
	for name := range strings.FieldsFuncSeq(strings.Join(s.args, ","), func(c rune) bool { return c == ',' }) {
		id, err := sheep.ParseObjectID(name)
		if err != nil {
			return nil, badUsage("%q is no object: name objects as dog node md salvage prints them", name)
		}
		ids = append(ids, id)
	}
	all, err := remote.Report[report.Salvageable](ctx, s.Cluster, "")
	if err != nil {
		return nil, failed(err, "Node %s does not list its unreadable copies: %s", s.entryName(), remote.Text(err))
	}
	for _, id := range ids {
		if !slices.ContainsFunc(all, func(d report.Doubtful) bool { return d.ID == id }) {
			return nil, fail(ExitFailure, "Node %s has no copy of object %v to salvage", s.entryName(), id)
		}
	}
	return slices.DeleteFunc(all, func(d report.Doubtful) bool { return ids != nil && !slices.Contains(ids, d.ID) }), nil
}

// describeDoubts returns the line for one copy. The ranges of a data object are those of its VDI.
func describeDoubts(d report.Doubtful) string {
	what, base := fmt.Sprintf("Object %v (%v of VDI %v)", d.ID, d.ID.Kind(), d.ID.VDI()), uint64(0)
	of := "the object"
	if d.ID.Kind() == sheep.KindData {
		of, base = "the VDI", uint64(d.ID.Index())*uint64(d.Size)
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
