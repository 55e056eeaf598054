package web

import (
	"cmp"
	"context"
	"math"
	"slices"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
	"sheepdog/sheep/volume/inode"
)

const (
	maxRows      = 200 // of the tree; each costs a read
	maxSnapshots = 5   // of one disk, besides those that have clones
	maxDepth     = 6   // of the indentation
)

// A tree lists each disk, below it its snapshots, and below each snapshot its clones.
type tree struct {
	Rows             []vdi
	Disks, Snapshots int
}

// A vdi is one row of a tree.
type vdi struct {
	sheep.VDI
	Depth int
	Limit sheep.Limit
	Lock  sheep.Lock
	Load  load

	Access, Blocklist admin.Access

	// From the inode; zero if it was not readable.
	Tag   string
	Size  uint64
	Taken time.Time
}

func newTree(source Source) (t tree) {
	vdis := slices.DeleteFunc(source.VDIs(), func(v sheep.VDI) bool { return v.Deleted || v.Name == "" })
	for _, v := range vdis {
		if v.Snapshot {
			t.Snapshots++
		}
	}
	t.Disks, t.Rows = len(vdis)-t.Snapshots, arrange(vdis)
	for i, v := range t.Rows {
		t.Rows[i].Limit, t.Rows[i].Lock = source.View().Limits.ByName[v.Name], source.LockOf(v.ID)
	}
	return t
}

// addAccess tells each disk who has it.
func (t tree) addAccess(all report.Attachments) {
	for i, v := range t.Rows {
		t.Rows[i].Access, t.Rows[i].Blocklist = admin.NewAccess(v.Name, all[v.Name], false), admin.NewAccess(v.Name, all[v.Name], true)
	}
}

// Omitted returns how many VDIs have no row.
func (t tree) Omitted() int { return t.Disks + t.Snapshots - len(t.Rows) }

// arrange returns the rows for vdis. It reorders vdis.
func arrange(vdis []sheep.VDI) []vdi {
	a := arrangement{named: make(map[string][]sheep.VDI), clones: make(map[sheep.VDIID][]string)}
	names := make(map[sheep.VDIID]string)
	slices.SortFunc(vdis, func(a, b sheep.VDI) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(recency(b), recency(a)))
	})
	for _, v := range vdis {
		a.named[v.Name], names[v.ID] = append(a.named[v.Name], v), v.Name
	}
	isClone := make(map[string]bool)
	for _, v := range vdis {
		if base, ok := names[v.Parent]; ok && base != v.Name {
			a.clones[v.Parent], isClone[v.Name] = append(a.clones[v.Parent], v.Name), true
		}
	}
	for _, v := range vdis {
		if !isClone[v.Name] {
			a.place(v.Name, 0)
		}
	}
	for _, v := range vdis { // two names can be clones of each other
		a.place(v.Name, 0)
	}
	return a.rows
}

func recency(v sheep.VDI) uint32 {
	if v.Snapshot {
		return v.SnapID
	}
	return math.MaxUint32
}

type arrangement struct {
	named  map[string][]sheep.VDI // not placed yet; newest first
	clones map[sheep.VDIID][]string
	rows   []vdi
}

// place adds the rows of a name and of its clones, unless it has done so before.
func (a *arrangement) place(name string, depth int) {
	vdis := a.named[name]
	delete(a.named, name)
	for i, v := range vdis {
		if len(a.rows) == maxRows || i > maxSnapshots && len(a.clones[v.ID]) == 0 {
			continue
		}
		a.rows = append(a.rows, vdi{VDI: v, Depth: min(depth, maxDepth)})
		for _, clone := range a.clones[v.ID] {
			a.place(clone, depth+1)
		}
		if !v.Snapshot {
			depth++
		}
	}
}

func (v *vdi) readHeader(ctx context.Context, inodes sheep.Objects) {
	if h, err := inode.ReadHeader(ctx, inodes, v.VDI); err == nil {
		v.Tag, v.Size, v.Taken = h.Tag, h.Size, proto.TimeFromWire(h.SnapTime)
	}
}
