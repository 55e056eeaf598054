package verify

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/sharing"
)

// A client creates an object before it enters the object into the map. So an object
// counts as leaked only if two readings of all maps miss it. These are the pauses
// between the readings: a sweep waits longer, because its mistake would lose data.
const (
	leakPause  = 2 * time.Second
	sweepPause = 10 * time.Second
)

// Leaks returns the objects that no VDI refers to, in ascending order. It lists
// the stored objects before it reads the maps, so an object that is created later is
// never a candidate. Only the result of forSweep may be passed to Sweep.
func (c *Verifier) Leaks(ctx context.Context, forSweep bool) ([]sheep.ObjectID, error) {
	ids, err := c.stored(ctx)
	if err != nil {
		return nil, err
	}
	if ids, err = c.unreferenced(ctx, ids); err != nil || len(ids) == 0 {
		return nil, err
	}
	wait := leakPause
	if forSweep {
		wait = sweepPause
	}
	if err := c.pause(ctx, wait); err != nil {
		return nil, err
	}
	if ids, err = c.unreferenced(ctx, ids); err != nil || len(ids) == 0 {
		return nil, err
	}
	return c.present(ctx, ids)
}

// storing yields the nodes that store objects.
func (c *Verifier) storing() iter.Seq[sheep.Node] {
	return func(yield func(sheep.Node) bool) {
		for _, n := range c.members.Nodes {
			if n.VNodes > 0 && !yield(n) {
				return
			}
		}
	}
}

// stored returns the objects of all nodes in ascending order. It omits inodes and
// attributes, because no map ever refers to them.
func (c *Verifier) stored(ctx context.Context) ([]sheep.ObjectID, error) {
	var all []sheep.ObjectID
	for n := range c.storing() {
		ids, err := c.cluster.Stored(ctx, n, c.members.Epoch)
		if remote.Result(err) == proto.ResultWaitForFormat {
			return nil, nil
		}
		if err != nil {
			return nil, fmt.Errorf("the objects of node %v cannot be listed: %s", n, remote.Text(err))
		}
		for _, id := range ids {
			if k := id.Kind(); k != sheep.KindInode && k != sheep.KindAttr {
				all = append(all, id)
			}
		}
		slices.Sort(all)
		all = slices.Compact(all)
	}
	return all, nil
}

// unreferenced returns the ids that no VDI refers to at the moment.
func (c *Verifier) unreferenced(ctx context.Context, ids []sheep.ObjectID) ([]sheep.ObjectID, error) {
	for range maxAttempts {
		before, err := c.cluster.Used(ctx)
		if err != nil {
			return nil, fmt.Errorf("VDIs cannot be listed: %s", remote.Text(err))
		}
		sweep, err := c.readMaps(ctx)
		if err != nil {
			return nil, err
		}
		// A new VDI may have inherited objects from a VDI that was deleted before the sweep
		// read its map. So the maps count only if no VDI has appeared.
		after, err := c.cluster.Used(ctx)
		if err != nil {
			return nil, fmt.Errorf("VDIs cannot be listed: %s", remote.Text(err))
		}
		if bytes.Equal(before, after) {
			return slices.Collect(sweep.All(slices.Values(ids))), nil
		}
	}
	return nil, errors.New("VDIs are being made")
}

// mapWidth is how many maps a sweep reads at once. Each takes 4 MiB of memory.
const mapWidth = 4

// readMaps reads the maps of all VDIs. One unreadable map fails the call, because that
// map might refer to any object.
func (c *Verifier) readMaps(ctx context.Context) (*sharing.Sweep, error) {
	vdis, err := c.everyVDI(ctx)
	if err != nil {
		return nil, err
	}
	sweep := sharing.NewSweep()
	for m := range remote.Ordered(slices.Values(vdis), mapWidth, func(v sheep.VDI) cachedMap {
		return c.cacheMap(ctx, v)
	}) {
		if m.err == nil {
			m.err = sweep.Add(ctx, m, m.vdi)
		}
		if m.err != nil {
			return nil, unreadable(m.vdi.ID, m.err)
		}
	}
	return sweep, nil
}

func unreadable(id sheep.VDIID, err error) error {
	return fmt.Errorf("object %v cannot be read: %s", sheep.InodeObject(id), remote.Text(err))
}

// everyVDI returns all VDIs for a sharing.Sweep. A VDI counts as deleted only if its inode
// has no name: C's daemons also set the deleted bit of VDIs whose maps they keep.
func (c *Verifier) everyVDI(ctx context.Context) ([]sheep.VDI, error) {
	listed, err := c.cluster.VDIs(ctx, remote.Query{All: true})
	if err != nil {
		return nil, fmt.Errorf("VDIs cannot be listed: %s", remote.Text(err))
	}
	var all []sheep.VDI
	for l := range listed {
		if l.Err != nil {
			return nil, unreadable(l.VDI, l.Err)
		}
		all = append(all, sheep.VDI{ID: l.VDI, Name: l.Header.Name, Hyper: l.Header.Hyper(), Deleted: l.Deleted && l.Header.Deleted(), Reclaiming: l.Header.Reclaiming()})
	}
	return all, nil
}

// A cachedMap answers reads of an inode's map from memory. The tree of a hyper volume
// is not cached: its reads go to the cluster.
type cachedMap struct {
	cluster *remote.Cluster
	vdi     sheep.VDI
	slots   []byte
	err     error
}

// cacheMap reads the map of v, if it has one.
func (c *Verifier) cacheMap(ctx context.Context, v sheep.VDI) cachedMap {
	m := cachedMap{cluster: c.cluster, vdi: v}
	if (!v.Deleted || v.Reclaiming) && !v.Hyper {
		m.slots = make([]byte, proto.MaxMapEntries*proto.MapEntrySize)
		m.err = c.cluster.Read(ctx, sheep.InodeObject(v.ID), m.slots, proto.MapOffset)
	}
	return m
}

// Read implements inode.Reader.
func (m cachedMap) Read(ctx context.Context, ref sheep.Ref, p []byte, off uint32) error {
	if m.vdi.Hyper {
		return m.cluster.Read(ctx, ref.ID, p, off)
	}
	if off < proto.MapOffset || uint64(off)+uint64(len(p)) > proto.MapEnd {
		return fmt.Errorf("%w: %d bytes at %d are not in the map", sheep.ErrInvalid, len(p), off)
	}
	copy(p, m.slots[off-proto.MapOffset:])
	return nil
}

// present returns the ids that at least one node stores. The object lists do not prove
// that: C's daemons may list objects that are gone.
func (c *Verifier) present(ctx context.Context, ids []sheep.ObjectID) ([]sheep.ObjectID, error) {
	absent := ids
	for n := range c.storing() {
		var rest []sheep.ObjectID
		for batch := range slices.Chunk(absent, ExistBatch) {
			missing, err := c.cluster.Missing(ctx, n, batch)
			if err != nil {
				return nil, fmt.Errorf("node %v does not say which objects it has: %s", n, remote.Text(err))
			}
			rest = append(rest, missing...)
		}
		absent = rest
	}
	gone := make(map[sheep.ObjectID]bool, len(absent))
	for _, id := range absent {
		gone[id] = true
	}
	var have []sheep.ObjectID
	for _, id := range ids {
		if !gone[id] {
			have = append(have, id)
		}
	}
	return have, nil
}

// ExistBatch bounds the ids in one OIDS_EXIST request.
const ExistBatch = 8192
