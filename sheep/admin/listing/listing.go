// Package listing formats the tables that describe a cluster. Dog prints them and
// sheepfs shows them as files, and both must be equal to the byte.
//
// A table is a header constant and a function that returns one line, with its newline.
// Scripts parse the columns, so the layout is fixed. A long value is never truncated:
// it pushes the rest of the line to the right.
//
// The package does no I/O. It shows times in the zone that the caller passes.
package listing

import (
	"fmt"
	"strings"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/base/units"
	"sheepdog/sheep/rpc/proto"
)

// The headers of the tables.
const (
	Nodes      = "  Id   Host:Port         V-Nodes       Zone\n"
	Spaces     = "Id\tSize\tUsed\tAvail\tUse%\n"
	Disks      = "Id\tSize\tUsed\tAvail\tUse%\tPath\n"
	VDIs       = "  Name        Id    Size    Used  Shared    Creation time   VDI id  Copies  Tag   Block Size Shift\n"
	Epochs     = "Epoch Time           Version [Host:Port:V-Nodes,,,]\n"
	StatHead   = "Request\tActive\tTotal\tWrite\tRead\tRemove\tFlush\tAll WR\tAll RD\n"
	Recoveries = "Nodes In Recovery:\n  Id   Host:Port         V-Nodes       Zone       Progress\n"
)

// Node returns a line of the table Nodes. number is the node's index in the
// membership.
func Node(number int, n sheep.Node) string {
	return fmt.Sprintf("%4d   %-20v\t%2d%11d\n", number, n, n.VNodes, uint32(n.Zone))
}

// A Space is the size and the use of a disk, a node or a cluster, in bytes.
type Space struct {
	Size, Used, Free uint64
	Full             string // near full, or full, if it is
}

// SpaceOf derives the used bytes from the size and the free bytes.
func SpaceOf(size, free uint64) Space {
	return Space{Size: size, Used: size - min(free, size), Free: free}
}

func (s Space) columns() string {
	return fmt.Sprintf("%s\t%s\t%s\t%3d%%", units.Human(s.Size), units.Human(s.Used), units.Human(s.Free), Percent(s.Used, s.Size))
}

// NodeSpace returns a line of the table Spaces.
func NodeSpace(number int, s Space) string {
	line := fmt.Sprintf("%2d\t%s", number, s.columns())
	if s.Full != "" {
		line += "\t" + s.Full
	}
	return line + "\n"
}

// TotalSpace returns the last lines of the table Spaces. virtual is the total size of
// the working VDIs in bytes.
func TotalSpace(s Space, virtual uint64) string {
	return fmt.Sprintf("Total\t%s\n\nTotal virtual image size\t%s\n", s.columns(), units.Human(virtual))
}

// Disk returns a line of the table Disks.
func Disk(d proto.Disk) string {
	return fmt.Sprintf("%2d\t%s\t%s\n", d.Index, Space{Size: d.Used + d.Free, Used: d.Used, Free: d.Free}.columns(), sheep.Printable(d.Path))
}

// Percent returns used as a percentage of size, rounded down. It returns 0 if size is
// 0.
func Percent(used, size uint64) int {
	if size == 0 {
		return 0
	}
	return int(float64(used) / float64(size) * 100)
}

// A VDI is one line of the table of VDIs. Its JSON form is fixed.
type VDI struct {
	Name       string `json:"name"`
	SnapshotID uint32 `json:"snapshot_id"` // 0 of the working VDI
	Tag        string `json:"tag"`
	Kind       string `json:"kind"` // working, clone or snapshot
	Size       uint64 `json:"size"`
	Used       uint64 `json:"used"`
	Shared     uint64 `json:"shared"`
	Created    int64  `json:"created"`                 // seconds since 1970
	Taken      int64  `json:"snapshot_time,omitempty"` // seconds since 1970; only of a snapshot
	ID         string `json:"vdi_id"`                  // hexadecimal
	Parent     string `json:"parent_vdi_id"`
	Redundancy string `json:"redundancy"`
	Shift      uint8  `json:"block_size_shift"`
	Hyper      bool   `json:"hyper"`

	created time.Time
}

// NewVDI returns the row of l, which must have a header. Used and Shared count whole
// objects, however sparse they are. Both are 0 unless the listing has read the map.
func NewVDI(l remote.Listed) VDI {
	h := l.Header
	v := VDI{
		Name: h.Name, Tag: h.Tag, Kind: "working", Size: h.Size,
		ID: l.VDI.String(), Parent: h.Parent.String(),
		Redundancy: "?", Shift: h.BlockShift, Hyper: h.Hyper(), created: proto.TimeFromWire(h.CreateTime),
	}
	v.Created = v.created.Unix()
	if p, err := h.Policy(); err == nil {
		v.Redundancy = p.String()
	}
	v.Used, v.Shared = l.Own<<h.BlockShift, l.Shared<<h.BlockShift
	for _, o := range l.Objects {
		if o.VDI == l.VDI {
			v.Used += 1 << h.BlockShift
		} else {
			v.Shared += 1 << h.BlockShift
		}
	}
	switch {
	case h.Snapshot():
		v.Kind, v.SnapshotID, v.Taken = "snapshot", h.SnapID, proto.TimeFromWire(h.SnapTime).Unix()
	case h.SnapID == 1 && h.Parent != 0:
		v.Kind = "clone"
	}
	return v
}

// Flag returns the first column: "s" for a snapshot, "c" for a clone, otherwise a
// blank.
func (v VDI) Flag() string {
	switch v.Kind {
	case "snapshot":
		return "s"
	case "clone":
		return "c"
	}
	return " "
}

// Line returns a line of the table VDIs.
func (v VDI) Line(zone *time.Location) string {
	return fmt.Sprintf("%s %-8s %5d %7s %7s %7s %s  %7s %6s %13s %3d\n", v.Flag(), sheep.Printable(v.Name), v.SnapshotID,
		units.Human(v.Size), units.Human(v.Used), units.Human(v.Shared),
		v.created.In(zone).Format("2006-01-02 15:04"), v.ID, v.Redundancy, sheep.Printable(v.Tag), v.Shift)
}

// Status returns the state of a cluster in words. Both arguments come from
// remote.Cluster.Epochs.
func Status(newest proto.EpochRecord, state error) string {
	switch {
	case state != nil:
		return remote.Text(state)
	case newest.RecoveryDisabled:
		return "running, auto-recovery disabled"
	}
	return "running, auto-recovery enabled"
}

// Created returns the line with the time of the format.
func Created(newest proto.EpochRecord, zone *time.Location) string {
	return fmt.Sprintf("Cluster created at %s\n", proto.TimeFromWire(newest.Ctime).In(zone).Format("Mon Jan _2 15:04:05 2006"))
}

// EpochNodes returns the nodes of an epoch as host:port:vnodes.
func EpochNodes(e proto.EpochRecord) []string {
	var words []string
	for _, n := range e.Nodes {
		words = append(words, fmt.Sprintf("%v:%d", n, n.VNodes))
	}
	return words
}

// Epoch returns a line of the table Epochs. words are the nodes, or their changes.
func Epoch(e proto.EpochRecord, words []string, zone *time.Location) string {
	return fmt.Sprintf("%s %6d [%s]\n", e.Time.In(zone).Format("2006-01-02 15:04:05"), e.Epoch, strings.Join(words, ", "))
}

// A Stats counts the requests of a node since its start. Its JSON form is fixed.
type Stats struct {
	Client Stat `json:"client"` // for clients
	Peer   Stat `json:"peer"`   // for other nodes
}

// A Stat counts the requests of clients, or those of peers.
type Stat struct {
	Active       uint64 `json:"active"`
	Total        uint64 `json:"total"`
	Writes       uint64 `json:"writes"`
	Reads        uint64 `json:"reads"`
	Removes      uint64 `json:"removes"`
	Flushes      uint64 `json:"flushes"`
	BytesWritten uint64 `json:"bytes_written"`
	BytesRead    uint64 `json:"bytes_read"`
}

// NewStats converts the wire form of the counters.
func NewStats(st proto.Stat) Stats {
	return Stats{
		Client: Stat{
			Active: st.GatewayActive, Total: st.GatewayTotal, Writes: st.GatewayWrites, Reads: st.GatewayReads,
			Removes: st.GatewayRemoves, Flushes: st.GatewayFlushes, BytesWritten: st.GatewayRx, BytesRead: st.GatewayTx,
		},
		Peer: Stat{
			Active: st.PeerActive, Total: st.PeerTotal, Writes: st.PeerWrites, Reads: st.PeerReads,
			Removes: st.PeerRemoves, BytesWritten: st.PeerRx, BytesRead: st.PeerTx,
		},
	}
}

// Line returns a line of the table StatHead. name is "Client" or "Peer".
func (s Stat) Line(name string) string {
	return fmt.Sprintf("%s\t%d\t%d\t%d\t%d\t%d\t%d\t%s\t%s\n", name, s.Active, s.Total, s.Writes, s.Reads, s.Removes, s.Flushes,
		units.Human(s.BytesWritten), units.Human(s.BytesRead))
}

// Recovery returns a line of the table Recoveries.
func Recovery(number int, n sheep.Node, state proto.RecoveryState) string {
	share := 0.0
	if state.Total > 0 {
		share = float64(state.Finished) / float64(state.Total) * 100
	}
	return fmt.Sprintf("%4d   %-20v%5d%11d%11.1f%%\n", number, n, n.VNodes, uint32(n.Zone), share)
}
