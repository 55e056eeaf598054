// Package listing formats the results of package admin as tables. Dog prints them and sheepfs shows
// them as files, and both must be equal to the byte.
//
// A table is a header constant and a function that returns one line, with its newline. Scripts parse
// the columns, so the layout is fixed. A long value is never truncated: it pushes the rest of the line
// to the right.
//
// The package does no I/O. It shows times in the zone that the caller passes.
package listing

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin"
	"sheepdog/sheep/base/units"
)

// The headers of the tables.
const (
	Nodes      = "  Id   Host:Port         V-Nodes       Zone\n"
	Spaces     = "Id\tSize\tUsed\tAvail\tUse%\n"
	Drives     = "Id\tSize\tUsed\tAvail\tUse%\tPath\n"
	Volumes    = "  Name        Id    Size    Used  Shared    Creation time   VDI id  Copies  Tag   Block Size Shift\n"
	Epochs     = "Epoch Time           Version [Host:Port:V-Nodes,,,]\n"
	StatHead   = "Request\tActive\tTotal\tWrite\tRead\tRemove\tFlush\tAll WR\tAll RD\n"
	Recoveries = "Nodes In Recovery:\n  Id   Host:Port         V-Nodes       Zone       Progress\n"
	Accesses   = "Name             Access     Holder                            State      Since                Node\n"
)

// Node returns a line of the table Nodes.
func Node(n admin.Node) string {
	return fmt.Sprintf("%4d   %-20v\t%2d%11d\n", n.ID, n, n.VNodes, n.Zone)
}

func columns(s admin.Space) string {
	return fmt.Sprintf("%s\t%s\t%s\t%3d%%", units.Human(s.Size), units.Human(s.Used), units.Human(s.Free), s.Percent())
}

// Capacity returns all lines of the table Spaces.
func Capacity(c admin.Capacity) string {
	var b strings.Builder
	for _, n := range c.Nodes {
		fmt.Fprintf(&b, "%2d\t%s\n", n.ID, strings.TrimSuffix(columns(n.Space)+"\t"+n.Full, "\t"))
	}
	fmt.Fprintf(&b, "Total\t%s\n\nTotal virtual image size\t%s\n", columns(c.Space), units.Human(c.Virtual))
	return b.String()
}

// Drive returns a line of the table Drives.
func Drive(d admin.Drive) string {
	return fmt.Sprintf("%2d\t%s\t%s\n", d.ID, columns(d.Space), sheep.Printable(d.Path))
}

// Flag returns the first column of a volume: "s" for a snapshot, "c" for a clone, otherwise a blank.
func Flag(k admin.Kind) string {
	switch k {
	case admin.KindSnapshot:
		return "s"
	case admin.KindClone:
		return "c"
	}
	return " "
}

// Volume returns a line of the table Volumes. v must have its Allocation.
func Volume(v admin.Volume, zone *time.Location) string {
	return fmt.Sprintf("%s %-8s %5d %7s %7s %7s %s  %7s %6s %13s %3d\n", Flag(v.Kind), sheep.Printable(v.Name), v.SnapshotID,
		units.Human(v.Size), units.Human(v.Used), units.Human(v.Shared),
		v.Created.In(zone).Format("2006-01-02 15:04"), v.ID, v.Redundancy, sheep.Printable(v.Tag), v.BlockShift)
}

// Status returns the state of a cluster in words.
func Status(info admin.Info) string {
	switch {
	case !info.Running:
		return info.Status
	case !info.Recovery:
		return "running, auto-recovery disabled"
	}
	return "running, auto-recovery enabled"
}

// Created returns the line with the time of the format.
func Created(info admin.Info, zone *time.Location) string {
	return "Cluster created at " + info.Created.In(zone).Format(time.ANSIC) + "\n"
}

// EpochNodes returns the nodes of an epoch as host:port:vnodes.
func EpochNodes(e admin.Epoch) (words []string) {
	for _, n := range e.Nodes {
		words = append(words, fmt.Sprintf("%v:%d", n, n.VNodes))
	}
	return words
}

// Epoch returns a line of the table Epochs. words are the nodes, or their changes.
func Epoch(e admin.Epoch, words []string, zone *time.Location) string {
	return fmt.Sprintf("%s %6d [%s]\n", e.Time.In(zone).Format(time.DateTime), e.Epoch, strings.Join(words, ", "))
}

// Requests returns a line of the table StatHead. name is "Client" or "Peer".
func Requests(name string, r admin.Requests) string {
	return fmt.Sprintf("%s\t%d\t%d\t%d\t%d\t%d\t%d\t%s\t%s\n", name, r.Active, r.Total, r.Writes, r.Reads, r.Removes, r.Flushes,
		units.Human(r.BytesWritten), units.Human(r.BytesRead))
}

// Recovery returns a line of the table Recoveries.
func Recovery(r admin.NodeRecovery) string {
	share := 0.0
	if r.Total > 0 {
		share = float64(r.Finished) / float64(r.Total) * 100
	}
	return fmt.Sprintf("%4d   %-20v%5d%11d%11.1f%%\n", r.ID, r.Node, r.VNodes, r.Zone, share)
}

// Mode returns "shared" or "exclusive".
func Mode(a admin.Access) string {
	if a.Shared {
		return "shared"
	}
	return "exclusive"
}

// Access returns a line of the table Accesses for each holder. A volume without holders has one line
// with dashes.
func Access(a admin.Access, zone *time.Location) string {
	const layout = "%-16s %-10s %-33s %-10s %-20s %s\n"
	name := sheep.Printable(a.Name)
	if len(a.Holders) == 0 {
		return fmt.Sprintf(layout, name, Mode(a), "-", "-", "-", "-")
	}
	var b strings.Builder
	for _, h := range a.Holders {
		fmt.Fprintf(&b, layout, name, Mode(a), sheep.Printable(h.Holder), h.State, h.Since.In(zone).Format(time.DateTime), cmp.Or(h.Node, "-"))
	}
	return b.String()
}

// Scrub describes the last pass, the current or next one, and each unrepaired object.
func Scrub(s admin.Scrub, zone *time.Location) string {
	at := func(t time.Time) string { return t.In(zone).Format(time.DateTime) }
	found := func(p *admin.ScrubPass) string {
		return fmt.Sprintf("%d objects compared, %d differed, %d repaired", p.Compared, p.Differing, p.Repaired)
	}
	var b strings.Builder
	if s.Last == nil {
		b.WriteString("Last scrub: none\n")
	} else {
		fmt.Fprintf(&b, "Last scrub: ended %s, %s\n", at(s.Last.Ended), found(s.Last))
	}
	switch {
	case !s.On:
		b.WriteString("Scrub: off\n")
	case s.Now != nil && s.Waiting:
		fmt.Fprintf(&b, "Scrub: waiting since recovery is not finished or outside of its hours, %s\n", found(s.Now))
	case s.Now != nil:
		fmt.Fprintf(&b, "Scrub: running since %s, %s\n", at(s.Now.Began), found(s.Now))
	case !s.Next.IsZero():
		fmt.Fprintf(&b, "Scrub: next at %s\n", at(s.Next))
	}
	for _, id := range s.Left {
		fmt.Fprintf(&b, "Copies of object %v differ: dog vdi check\n", id)
	}
	return b.String()
}

// Cache describes an object cache in one line, without a newline.
func Cache(c admin.Cache) string {
	text := fmt.Sprintf("%s of %s used, hit rate %s, %s dirty", units.Human(c.Used), units.Human(c.Size), HitRate(c.Hits, c.Misses), units.Human(c.Dirty))
	if c.Dirty > 0 {
		text += fmt.Sprintf(" for %.1fs", time.Duration(c.DirtyAge).Seconds())
	}
	if c.Failure != "" {
		text += "; off: " + c.Failure
	}
	return text
}

// HitRate returns a percentage, or a dash without any reads.
func HitRate(hits, misses uint64) string {
	if hits+misses == 0 {
		return "-"
	}
	return fmt.Sprintf("%d%%", 100*hits/(hits+misses))
}

// Usage returns the table of dog vdi usage.
func Usage(u admin.Usage) string {
	const format = "%-8v  %8s  %10s  %9s  %s"
	lines := []string{fmt.Sprintf(format, "Snapshot", "Size", "Referenced", "Exclusive", "Tag")}
	add := func(id any, size string, f admin.Footprint, tag string) {
		lines = append(lines, strings.TrimRight(fmt.Sprintf(format, id, size, units.Human(f.Referenced), units.Human(f.Exclusive), sheep.Printable(tag)), " "))
	}
	for _, v := range u.Versions {
		if v.SnapshotID == 0 {
			add("current", units.Human(v.Size), v.Footprint, "")
		} else {
			add(v.SnapshotID, units.Human(v.Size), v.Footprint, v.Tag)
		}
	}
	add("total", "", u.Total, "")
	return strings.Join(lines, "\n") + "\n"
}
