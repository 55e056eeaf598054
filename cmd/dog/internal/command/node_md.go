package command

import (
	"context"
	"strings"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/listing"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
)

// A diskRow is one disk of a node; its JSON form is fixed.
type diskRow struct {
	Node string `json:"node"` // host:port
	ID   uint32 `json:"id"`
	Size uint64 `json:"size"`
	Used uint64 `json:"used"`
	Free uint64 `json:"free"`
	Path string `json:"path"`
}

// nodeMDInfo shows the disks of one node or of all.
func nodeMDInfo(ctx context.Context, s *session) error {
	if !s.opts.raw && !s.opts.json {
		s.print("%s", listing.Disks)
	}
	rows := []diskRow{}
	nodes := s.nodes.Nodes
	if !s.opts.all {
		nodes = []sheep.Node{{}} // the entry node
	}
	for i, n := range nodes {
		addr, shown := "", s.entryName()
		if s.opts.all {
			addr, shown = remote.Address(n), n.String()
		}
		disks, err := s.Disks(ctx, addr)
		if err != nil {
			return failed(err, "failed to get multi-disk information: %s", remote.Text(err))
		}
		if s.opts.all && !s.opts.raw && !s.opts.json {
			s.print("Node %d:\n", i)
		}
		for _, d := range disks {
			row := diskRow{Node: shown, ID: d.Index, Size: d.Used + d.Free, Used: d.Used, Free: d.Free, Path: d.Path}
			rows = append(rows, row)
			s.printDisk(row)
		}
		s.warnOfDisks(ctx, addr, shown)
	}
	if s.opts.json {
		return s.writeJSON(rows)
	}
	return nil
}

// warnOfDisks names the failed and the draining disks, for which C's table has no column.
func (s *session) warnOfDisks(ctx context.Context, addr, node string) {
	disks, _ := remote.Report[report.Disks](ctx, s.Cluster, addr) // C's daemons have none
	for _, d := range disks {
		if d.State != report.DiskActive {
			s.warn("Disk %s of node %s: %s", d.Path, node, strings.TrimSuffix(string(d.State)+": "+d.Problem, ": "))
		}
	}
}

func (s *session) printDisk(d diskRow) {
	switch {
	case s.opts.json:
	case s.opts.raw:
		s.print("%s %d %d %d %d %d%% %s\n", d.Node, d.ID, d.Size, d.Used, d.Free, listing.Percent(d.Used, d.Size), d.Path)
	default:
		s.print("%s", listing.Disk(proto.Disk{Index: d.ID, Used: d.Used, Free: d.Free, Path: d.Path}))
	}
}

// entryName returns the address of the entry node for output.
func (s *session) entryName() string { return s.opts.address + ":" + s.opts.port }
