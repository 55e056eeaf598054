package command

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/listing"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/report"
)

const (
	versionTimeout = 5 * time.Second // for one node, so that a hung one does not hide the others
	versionWidth   = 32              // nodes that are asked at once
)

// A versionRow is one node of node list -v; its JSON form is fixed.
type versionRow struct {
	nodeRow
	report.Version // zero if the node does not tell
}

// listVersions lists the nodes with their builds.
func (s *session) listVersions(ctx context.Context) error {
	rows := s.versionRows(ctx)
	if s.opts.json {
		return s.writeJSON(rows)
	}
	if !s.opts.raw {
		s.print("%s  Level  Version\n", strings.TrimSuffix(listing.Nodes, "\n"))
	}
	var inUse, highest uint8
	for i, r := range rows {
		n, version := s.nodes.Nodes[i], cmp.Or(r.Version.Version, "unknown")
		if s.opts.raw {
			s.print("%d %v %d %d %d %s\n", i, n, r.VNodes, r.Zone, r.Level, version)
		} else {
			s.print("%s", strings.TrimSuffix(listing.Node(i, n), "\n"))
			s.print("  %5d  %s\n", r.Level, version)
		}
		inUse, highest = max(inUse, r.ClusterLevel), max(highest, r.Level)
	}
	switch {
	case s.opts.raw || inUse == 0:
	case inUse < highest:
		s.print("The cluster uses feature level %d until all nodes have level %d and recovery has ended.\n", inUse, highest)
	default:
		s.print("The cluster uses feature level %d.\n", inUse)
	}
	return nil
}

func (s *session) versionRows(ctx context.Context) []versionRow {
	versions := slices.Collect(remote.Ordered(slices.Values(s.nodes.Nodes), versionWidth, func(n sheep.Node) report.Version {
		ctx, cancel := context.WithTimeout(ctx, versionTimeout)
		defer cancel()
		v, _ := remote.Report[report.Version](ctx, s.Cluster, n.Addr.String()) // C's daemons have no reports
		return v
	}))
	rows := []versionRow{}
	for i, row := range s.nodeRows() {
		rows = append(rows, versionRow{row, versions[i]})
	}
	return rows
}
