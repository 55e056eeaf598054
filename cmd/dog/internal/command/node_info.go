package command

import (
	"context"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/health"
	"sheepdog/sheep/admin/listing"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/report"
)

// A spaceRow is how full a node is; its JSON form is fixed.
type spaceRow struct {
	ID   int    `json:"id"`
	Host string `json:"host"`
	Port uint16 `json:"port"`
	Size uint64 `json:"size"`
	Used uint64 `json:"used"`
	Free uint64 `json:"free"`
	Full string `json:"full,omitempty"` // near full, or full

	writable uint64 // Free without the reserve
	err      error
}

func (r spaceRow) space() listing.Space {
	return listing.Space{Size: r.Size, Used: r.Used, Free: r.Free, Full: r.Full}
}

// nodeInfo shows how full the nodes are. It omits a node that does not answer, also
// from the total.
func nodeInfo(ctx context.Context, s *session) error {
	if !s.opts.raw && !s.opts.json {
		s.print("%s", listing.Spaces)
	}
	var rows []spaceRow
	var total spaceRow
	for row := range remote.Ordered(slices.Values(s.nodeRows()), queryWidth, func(r nodeRow) spaceRow {
		row := spaceRow{ID: r.ID, Host: r.Host, Port: r.Port}
		var size uint64
		size, row.Free, row.err = s.Space(ctx, s.nodes.Nodes[r.ID])
		row.Size, row.Used = size, size-min(row.Free, size)
		row.writable = row.Free
		if room, err := remote.Report[report.Space](ctx, s.Cluster, remote.Address(s.nodes.Nodes[r.ID])); err == nil { // C's daemons do not tell
			row.Full, row.writable = room.Full(), row.Free-min(row.Free, room.Reserve)
		}
		return row
	}) {
		if row.err != nil {
			if !unreachable(row.err) {
				s.warn("Response's result: %s", remote.Text(row.err))
			}
			continue
		}
		rows = append(rows, row)
		total.Size, total.Used, total.Free = total.Size+row.Size, total.Used+row.Used, total.Free+row.Free
	}
	if len(rows) == 0 {
		return fail(ExitSystem, "Cannot get information from any nodes")
	}
	virtual, incomplete := s.virtualSize(ctx)
	usable, known := s.usableSpace(ctx, rows)
	if s.opts.json {
		if err := s.writeJSON(spaceReport{Nodes: rows, Size: total.Size, Used: total.Used, Free: total.Free, Usable: usable.Bytes, Virtual: virtual}); err != nil {
			return err
		}
	} else {
		s.printSpace(rows, total, virtual)
		if known && !s.opts.raw { // C's table has no place for it
			s.hint("%v", health.Usable{usable})
		}
	}
	if incomplete != nil {
		return incomplete
	}
	return nil
}

// usableSpace returns the room for new data with the default policy. It counts a node without a
// row as full.
func (s *session) usableSpace(ctx context.Context, rows []spaceRow) (_ health.Room, known bool) {
	info, _ := s.Info(ctx, "") // without it there is no policy
	policy, err := sheep.PolicyFromWire(info.Copies, info.CopyPolicy)
	if err != nil {
		return health.Room{}, false
	}
	writable, free := make(map[int]uint64), make(map[sheep.ZoneID]uint64)
	for _, r := range rows {
		writable[r.ID] = r.writable
	}
	for id, n := range s.nodes.Nodes {
		if n.VNodes > 0 {
			free[n.Zone] += writable[id]
		}
	}
	return health.RoomFor(policy, info.Flags, free), true
}

// A spaceReport is the JSON form of node info.
type spaceReport struct {
	Nodes   []spaceRow `json:"nodes"`
	Size    uint64     `json:"size"`
	Used    uint64     `json:"used"`
	Free    uint64     `json:"free"`
	Usable  uint64     `json:"usable"` // for new data with the default policy
	Virtual uint64     `json:"virtual_size"`
}

func (s *session) printSpace(rows []spaceRow, total spaceRow, virtual uint64) {
	if s.opts.raw {
		for _, r := range rows {
			s.print("%d %d %d %d %d%%\n", r.ID, r.Size, r.Used, r.Free, listing.Percent(r.Used, r.Size))
		}
		s.print("Total %d %d %d %d%% %d\n", total.Size, total.Used, total.Free, listing.Percent(total.Used, total.Size), virtual)
		return
	}
	for _, r := range rows {
		s.print("%s", listing.NodeSpace(r.ID, r.space()))
	}
	s.print("%s", listing.TotalSpace(total.space(), virtual))
}

// virtualSize returns the total size of the working VDIs in bytes. If some inodes are
// unreadable, it returns the partial sum and a failure.
func (s *session) virtualSize(ctx context.Context) (sum uint64, incomplete *failure) {
	vdis, err := s.VDIs(ctx, remote.Query{})
	if err != nil {
		return 0, failed(err, "The total virtual image size is not known: %s", remote.Text(err))
	}
	unread := 0
	for v := range vdis {
		if v.Err != nil {
			s.warn("Failed to read object %v %s", sheep.InodeObject(v.VDI), remote.Text(v.Err))
			s.warn("Failed to read inode header")
			unread++
		} else if !v.Header.Snapshot() {
			sum += v.Header.Size
		}
	}
	if unread > 0 {
		return sum, fail(ExitFailure, "The total virtual image size lacks %d images that cannot be read", unread)
	}
	return sum, nil
}

// queryWidth is how many nodes dog asks at once.
const queryWidth = 16
