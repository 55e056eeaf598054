package sharing

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/report"
	"sheepdog/sheep/volume/inode"
)

// A Space is an amount of bytes on drives, with all copies and parity. Holes take none.
type Space struct {
	Referenced uint64 // of the objects that are needed to read it
	Exclusive  uint64 // of those that nothing else needs: a deletion frees them
}

// A Usage is the result of Measure.
type Usage struct {
	Total Space   // of all versions together; a shared object counts once
	Each  []Space // in the order of the versions
}

// A Cluster is what Measure reads.
type Cluster struct {
	Reader inode.Reader
	VDIs   []sheep.VDI // all, deleted ones included; only ID, Parent and Deleted count

	// Files returns the files that all nodes have under a VDI's number.
	Files func(context.Context, sheep.VDIID) (report.Files, error)
}

// A tally is what Measure knows of one object.
type tally struct {
	bytes   uint64
	users   int  // among the versions
	user    int  // the last of these
	foreign bool // another VDI names it
}

// Measure returns the space of versions, which are usually a volume and its snapshots. That is the
// space of their data, their saved VM states and the leaves of their trees.
//
// It reads the maps of other VDIs only while these may share an object that seems exclusive. So the
// clone of an image costs the map of that image, and not those of all other clones.
func Measure(ctx context.Context, c Cluster, versions []Version) (Usage, error) {
	tallies, files := make(map[sheep.ObjectID]*tally), make(map[sheep.VDIID]map[sheep.ObjectID]uint64)
	u := Usage{Each: make([]Space, len(versions))}
	for i, v := range versions {
		use := func(id sheep.ObjectID) {
			t := cmp.Or(tallies[id], &tally{bytes: files[id.VDI()][id]})
			tallies[id], t.users, t.user = t, t.users+1, i
			u.Each[i].Referenced += t.bytes
		}
		if err := c.load(ctx, files, v.ID); err != nil {
			return Usage{}, err
		}
		for id := range files[v.ID] {
			if id.Kind() == sheep.KindVMState || id.Kind() == sheep.KindBTree {
				use(id)
			}
		}
		for id, err := range v.objects(ctx, c.Reader) {
			if err = cmp.Or(err, c.load(ctx, files, id.VDI())); err != nil {
				return Usage{}, err
			}
			use(id)
		}
	}
	if err := c.markForeign(ctx, versions, tallies); err != nil {
		return Usage{}, err
	}
	u.add(tallies)
	return u, nil
}

func (u *Usage) add(tallies map[sheep.ObjectID]*tally) {
	for _, t := range tallies {
		if u.Total.Referenced += t.bytes; t.foreign {
			continue
		}
		if u.Total.Exclusive += t.bytes; t.users == 1 {
			u.Each[t.user].Exclusive += t.bytes
		}
	}
}

// load enters the sizes of the objects of one VDI into files, unless they are there.
func (c Cluster) load(ctx context.Context, files map[sheep.VDIID]map[sheep.ObjectID]uint64, vdi sheep.VDIID) error {
	if files[vdi] != nil || vdi == 0 {
		return nil
	}
	list, err := c.Files(ctx, vdi)
	files[vdi] = make(map[sheep.ObjectID]uint64)
	for _, f := range list {
		files[vdi][f.ID] += f.Bytes
	}
	return err
}

// markForeign marks the objects that other VDIs name. Only the owner of an object and its
// descendants can, and the owner usually does.
func (c Cluster) markForeign(ctx context.Context, versions []Version, tallies map[sheep.ObjectID]*tally) error {
	open := make(map[sheep.VDIID]int) // by owner: the objects without a mark
	for id := range tallies {
		if id.Kind() == sheep.KindData {
			open[id.VDI()]++
		}
	}
	parents, others := make(map[sheep.VDIID]sheep.VDIID), make(map[sheep.VDIID]bool)
	for _, v := range c.VDIs {
		parents[v.ID], others[v.ID] = v.Parent, !v.Deleted
	}
	for _, v := range versions {
		others[v.ID] = false
	}
	for _, id := range slices.Concat(slices.Sorted(maps.Keys(open)), slices.Sorted(maps.Keys(others))) {
		if !others[id] || !stemsFrom(id, open, parents) {
			continue
		}
		others[id] = false
		h, err := inode.ReadHeader(ctx, c.Reader, sheep.VDI{ID: id})
		if err != nil {
			return err
		}
		for object, err := range VersionOf(&h).objects(ctx, c.Reader) {
			if err != nil {
				return err
			}
			if t := tallies[object]; t != nil && !t.foreign {
				t.foreign = true
				open[object.VDI()]--
			}
		}
	}
	return nil
}

// stemsFrom reports whether id or an ancestor has open objects. Clients can write a cycle of parents.
func stemsFrom(id sheep.VDIID, open map[sheep.VDIID]int, parents map[sheep.VDIID]sheep.VDIID) bool {
	for n := 0; id != 0 && n <= len(parents); n, id = n+1, parents[id] {
		if open[id] > 0 {
			return true
		}
	}
	return false
}
