package admin

import (
	"cmp"
	"context"
	"errors"
	"net/netip"
	"path"
	"slices"
	"strings"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/health"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/base/wait"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
)

// Drives administers the directories in which the nodes keep objects. The calls that change them act
// on the entry node.
type Drives struct{ *session }

// Drives returns the calls on the drives of nodes.
func (c *Client) Drives() Drives { return Drives{c.s} }

// A Drive is one directory of a node's store.
type Drive struct {
	Node string `json:"node"` // host:port
	ID   uint32 `json:"id"`
	Space
	Path string `json:"path"`
}

// List lists the drives of a node, or with the zero address those of the entry node. It warns of
// the failed and the draining ones.
func (s Drives) List(ctx context.Context, addr netip.AddrPort) ([]Drive, error) {
	node := cmp.Or(addrText(addr), s.entryName())
	disks, err := s.rc.Control().Disks(ctx, dialAddr(addr))
	if err != nil {
		return nil, failed(err, "failed to get multi-disk information")
	}
	list := []Drive{}
	for _, d := range disks {
		list = append(list, Drive{node, d.Index, Space{d.Used + d.Free, d.Used, d.Free}, d.Path})
	}
	states, _ := remote.Report[report.Disks](ctx, s.rc, dialAddr(addr)) // C's daemons have none
	for _, d := range states {
		if d.State != report.DiskActive {
			s.warn("Drive %s of node %s: %s", d.Path, node, strings.TrimSuffix(string(d.State)+": "+d.Problem, ": "))
		}
	}
	return list, nil
}

// A DriveRisk says what plugging or unplugging may destroy.
type DriveRisk struct {
	Purges bool           `json:"purges"` // plugging empties the directories, as C's daemons do
	Lost   map[string]int `json:"lost"`   // by failed drive, the objects that only it may have
}

// Risk looks at the drives of the entry node before a change. It finds nothing after an error.
func (s Drives) Risk(ctx context.Context, paths ...string) DriveRisk {
	ours, _ := s.rc.Ours(ctx)
	risk := DriveRisk{!ours, make(map[string]int)}
	disks, _ := remote.Report[report.Disks](ctx, s.rc, "") // C's daemons have none
	for _, d := range disks {
		if d.Lost > 0 && slices.ContainsFunc(paths, func(p string) bool { return path.Clean(p) == d.Path }) {
			risk.Lost[d.Path] = d.Lost
		}
	}
	return risk
}

// Plug adds drives. The node moves objects to them in the background. If it has them already, the
// error matches sheep.ErrUnchanged.
func (s Drives) Plug(ctx context.Context, paths ...string) error {
	return s.change(ctx, proto.OpMDPlug, paths)
}

// Unplug moves the objects off drives, and returns when they may be unmounted. The node continues
// after an interrupt. If it lacks the drives, the error matches sheep.ErrUnchanged.
func (s Drives) Unplug(ctx context.Context, progress Progress, paths ...string) error {
	if err := s.change(ctx, proto.OpMDUnplug, paths); err != nil {
		return err
	}
	if ours, err := s.rc.Ours(ctx); err == nil && !ours { // C's daemon drops the drives immediately
		return nil
	}
	for _, name := range paths {
		if err := s.followUnplug(ctx, path.Clean(name), progress); ctx.Err() != nil {
			return Refuse(Interrupted, "Interrupted. The node continues: a drive may be removed when 'dog node md info' no longer lists it")
		} else if err != nil {
			return err
		}
	}
	return nil
}

// change words a refusal as C's dog does, after the node's reason if it gives one.
func (s Drives) change(ctx context.Context, op proto.Opcode, paths []string) error {
	reason, err := s.rc.Control().ChangeDisks(ctx, op, strings.Join(paths, ","))
	result := remote.Result(err)
	if result != proto.ResultUnknown && result != proto.ResultInvalid {
		return requestFailed(err)
	}
	const vague = "Failed to execute request, look for sheep.log for more information"
	if reason == "" {
		return Refuse(Failed, vague).because(err)
	}
	if result == proto.ResultUnknown {
		err = sheep.ErrUnchanged
	}
	return Refuse(Failed, "Node %s refuses: %s", s.entryName(), reason).and(vague).because(err)
}

// followUnplug waits until the entry node no longer has the disk.
func (s Drives) followUnplug(ctx context.Context, name string, progress Progress) error {
	var bar *meter
	pauses := wait.Backoff{First: 50 * time.Millisecond, Max: 2 * time.Second}
	for {
		disks, err := remote.Report[report.Disks](ctx, s.rc, "")
		if err != nil {
			return failed(err, "Drive %s of node %s may still hold objects: %s", name, s.entryName(), Reason(err))
		}
		i := slices.IndexFunc(disks, func(d report.Disk) bool { return d.Path == name })
		if i < 0 {
			return nil
		}
		switch d := disks[i]; {
		case d.State == report.DiskActive:
			return Refuse(Failed, "Drive %s of node %s was plugged again", name, s.entryName())
		case d.State == report.DiskFailed:
			return Refuse(Failed, "Drive %s of node %s has failed (%s): unplug it again to abandon it", name, s.entryName(), d.Problem)
		case d.Problem != "":
			return Refuse(Failed, "Drive %s of node %s still holds objects (%s). The node keeps trying: see dog node md info", name, s.entryName(), d.Problem)
		case bar == nil:
			bar = progress.meter(d.Used)
		default:
			bar.set(bar.total - min(bar.total, d.Used))
		}
		if err := s.cfg.Pause(ctx, pauses.Next()); err != nil {
			return err
		}
	}
}

// Caches administers the object caches of the nodes. The zero Ref means all volumes.
type Caches struct{ *session }

// Caches returns the calls on the object caches.
func (c *Client) Caches() Caches { return Caches{c.s} }

// A Cache is the object cache of a node. Hits and Misses count the reads of write-back clients.
type Cache struct {
	Size     uint64         `json:"size"` // 0 if the node has none
	Used     uint64         `json:"used"`
	Dirty    uint64         `json:"dirty"`
	DirtyAge Duration       `json:"dirty_age_seconds"` // of the oldest unpushed write
	Hits     uint64         `json:"hits"`
	Misses   uint64         `json:"misses"`
	Failure  string         `json:"failure,omitempty"` // why the cache is off, and the next step
	Volumes  []CachedVolume `json:"vdis,omitempty"`
}

// A CachedVolume has bytes in a cache, or is kept out of it.
type CachedVolume struct {
	ID        ID       `json:"vdi_id"`
	Name      string   `json:"name"`
	Off       bool     `json:"off"`
	Clean     uint64   `json:"clean"`
	Dirty     uint64   `json:"dirty"`
	DirtyAge  Duration `json:"dirty_age_seconds"`
	Hits      uint64   `json:"hits"`
	Misses    uint64   `json:"misses"`
	PushError string   `json:"push_error,omitempty"` // why the dirty bytes stay dirty
}

func newCache(c report.Cache, only sheep.VDIID) Cache {
	cache := Cache{c.Size, c.Used, c.Dirty, Duration(c.DirtyAge), c.Hits, c.Misses, c.Failure, nil}
	for _, v := range c.VDIs {
		if only == 0 || v.VDI == only {
			cache.Volumes = append(cache.Volumes, CachedVolume{ID(v.VDI), v.Name, v.Off, v.Clean, v.Dirty, Duration(v.DirtyAge), v.Hits, v.Misses, v.PushError})
		}
	}
	return cache
}

// A NodeCache is a node with its cache.
type NodeCache struct {
	Node
	Cache Cache `json:"cache"`
}

// List lists the nodes that have a cache, with what they hold of a volume.
func (s Caches) List(ctx context.Context, ref Ref) ([]NodeCache, error) {
	id, nodes, err := s.scope(ctx, ref)
	if err != nil {
		return nil, err
	}
	list, err := askEach(nodes, func(n Node) (NodeCache, error) {
		c, err := remote.Report[report.Cache](ctx, s.rc, n.dialAddr())
		return NodeCache{n, newCache(c, id)}, cacheFailed(n, err)
	})
	return slices.DeleteFunc(list, func(c NodeCache) bool { return c.Cache.Size == 0 }), err
}

// Flush pushes the dirty data of a volume.
func (s Caches) Flush(ctx context.Context, ref Ref) error {
	return s.control(ctx, ref, proto.CacheFlush)
}

// Purge drops the clean data of a volume.
func (s Caches) Purge(ctx context.Context, ref Ref) error {
	return s.control(ctx, ref, proto.CachePurge)
}

// Evict flushes a volume and drops it from the caches.
func (s Caches) Evict(ctx context.Context, ref Ref) error {
	if err := s.Flush(ctx, ref); err != nil {
		return err
	}
	return s.Purge(ctx, ref)
}

// Enable lets the caches serve a volume.
func (s Caches) Enable(ctx context.Context, ref Ref) error { return s.set(ctx, ref, proto.CacheOn) }

// Disable evicts a volume, and keeps it out of the caches.
func (s Caches) Disable(ctx context.Context, ref Ref) error {
	if err := s.set(ctx, ref, proto.CacheOff); err != nil {
		return err
	}
	return s.Evict(ctx, ref)
}

// set needs one request, because the cluster log tells all nodes.
func (s Caches) set(ctx context.Context, ref Ref, action proto.CacheAction) error {
	id, err := s.lookup(ctx, ref)
	if err != nil {
		return err
	}
	return requestFailed(s.rc.ControlCache(ctx, "", id, action))
}

// control carries out an action at all nodes. All of them know of a write loss, so it is reported once.
func (s Caches) control(ctx context.Context, ref Ref, action proto.CacheAction) error {
	id, nodes, err := s.scope(ctx, ref)
	if err != nil {
		return err
	}
	lost, err := askEach(nodes, func(n Node) (bool, error) {
		err := s.rc.ControlCache(ctx, n.dialAddr(), id, action)
		if action == proto.CacheFlush && errors.Is(err, sheep.ErrIO) {
			return true, nil
		}
		return false, cacheFailed(n, err)
	})
	if !slices.Contains(lost, true) {
		return err
	}
	if err != nil {
		s.warn("%v", err)
	}
	return Refuse(Failed, "Some writes to %s may be lost; its client's next flush fails. dog vdi cache info shows whether a cache still has them.", ref.Name)
}

func (s Caches) scope(ctx context.Context, ref Ref) (id sheep.VDIID, _ []Node, err error) {
	if ref.Name == "" && ref.IsSnapshot() {
		return 0, nil, Refuse(Invalid, "Please name the volume that the snapshot belongs to")
	}
	if ref.Name != "" {
		if id, err = s.lookup(ctx, ref); err != nil {
			return 0, nil, err
		}
	}
	nodes, err := s.nodes(ctx)
	return id, nodes, err
}

func cacheFailed(n Node, err error) error {
	if err == nil {
		return nil
	}
	return failed(err, "Failed at the object cache of node %d", n.ID)
}

// roomOn returns how much clients can still write with a policy to the drives of its class. known is
// false if no node has told that it has the class.
func (s *session) roomOn(ctx context.Context, p sheep.Policy) (bytes uint64, known bool) {
	nodes, _ := s.nodes(ctx)
	nodes = slices.DeleteFunc(nodes, func(n Node) bool { return n.VNodes == 0 })
	loads, _ := askEach(nodes, func(n Node) (health.Load, error) {
		ctx, cancel := context.WithTimeout(ctx, versionTimeout)
		defer cancel()
		r, err := remote.Report[report.Space](ctx, s.rc, n.dialAddr())
		return health.Load{Zone: sheep.ZoneID(n.Zone), Class: r.Class, Writable: r.Free - min(r.Free, r.Reserve)}, err
	})
	free := make(map[sheep.ZoneID]uint64)
	for _, l := range loads {
		if p.Class == "" || l.Class == p.Class {
			free[l.Zone] += l.Writable
		}
	}
	// Each zone of the class takes one part of an object, and other drives take the rest.
	parts := sheep.Replicated(uint8(p.Width()))
	return health.RoomFor(parts, 0, free).Bytes * uint64(p.Needed()), len(free) > 0
}
