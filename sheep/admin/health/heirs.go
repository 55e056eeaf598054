package health

import (
	"context"
	"slices"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
	"sheepdog/sheep/volume/inode"
)

// heirsTimeout bounds the search for heirs, because a read may hang in a damaged cluster.
const heirsTimeout = 2 * time.Second

// A catalog reads the VDIs of a cluster, as remote.Cluster does.
type catalog interface {
	States(context.Context) ([]proto.VDIState, error)
	Header(context.Context, sheep.VDIID) (*proto.InodeHeader, error)
	Allocated(context.Context, *proto.InodeHeader) (inode.Entries, error)
}

// findHeirs records which VDIs use the unreadable data objects of deleted VDIs. An object
// keeps the number of the VDI that wrote it, so a disk inherits most of its data from
// deleted snapshots. The search reads all maps, which lesser damage is not worth.
func (d *damage) findHeirs(ctx context.Context, c catalog) {
	orphans := d.unreadable()
	if len(orphans) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, heirsTimeout)
	defer cancel()
	states, _ := c.States(ctx) // without them no object has an heir
	var live []sheep.VDIID
	deleted := make(map[sheep.VDIID]bool)
	for _, s := range states {
		deleted[s.VDI] = s.Deleted
		if !s.Deleted && d.objects[sheep.InodeObject(s.VDI)] != report.Unreadable {
			live = append(live, s.VDI)
		}
	}
	orphans = slices.DeleteFunc(orphans, func(id sheep.ObjectID) bool { return id.Kind() != sheep.KindData || !deleted[id.VDI()] })
	if len(orphans) == 0 {
		return
	}
	d.heirs = make(map[sheep.ObjectID][]sheep.VDIID)
	for m := range remote.Ordered(slices.Values(live), askWidth, func(id sheep.VDIID) vdiMap { return readMap(ctx, c, id) }) {
		for _, id := range orphans {
			if m.entries.Owner(id.Index()) == id.VDI() {
				d.heirs[id] = append(d.heirs[id], m.vdi)
			}
		}
	}
}

// A vdiMap is the map of one VDI. It is empty if it cannot be read.
type vdiMap struct {
	vdi     sheep.VDIID
	entries inode.Entries
}

func readMap(ctx context.Context, c catalog, id sheep.VDIID) vdiMap {
	m := vdiMap{vdi: id}
	if h, err := c.Header(ctx, id); err == nil {
		m.entries, _ = c.Allocated(ctx, h)
	}
	return m
}
