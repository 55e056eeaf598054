package node

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"sheepdog/cache"
	"sheepdog/gateway"
	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/rpc/peer"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
	"sheepdog/sheep/store/vfs"
)

// A CacheConfig describes the object cache of a node. A Size of 0 means that it has none.
type CacheConfig struct {
	cache.Config // Run sets its Log

	Dir string // empty means "cache" in the store directory
	FS  vfs.FS // takes the place of Dir, for tests
}

// openCache puts the object cache in front of the fan-out, if the node has one. If the cache's
// disk has failed, the node starts without it. A wrong directory is an error.
func (n *node) openCache() error {
	cfg := n.cfg.Cache
	if cfg.Size == 0 {
		return nil
	}
	cfg.Dir, cfg.Log = cmp.Or(cfg.Dir, filepath.Join(n.cfg.Dir, "cache")), n.log
	var err error
	switch n.cache, err = n.newCache(cfg); {
	case err == nil:
	case vfs.IsFull(err), sheep.IsAny(err, syscall.EIO, syscall.EROFS, syscall.EUCLEAN):
		n.log.Error("the object cache is off; repair its drive, then restart sheep", "dir", cfg.Dir, "err", err)
		n.cacheFailure = err.Error() + "; repair its drive, then restart sheep"
	default:
		return fmt.Errorf("open the object cache in %s: %v", cfg.Dir, err) // vfs.ErrLocked would blame the store
	}
	return nil
}

func (n *node) newCache(cfg CacheConfig) (c *cache.Cache, err error) {
	if cfg.FS == nil {
		if cfg.FS, err = vfs.Drive(cfg.Dir, n.cfg.Dir); err != nil {
			return nil, err
		}
	}
	if c, err = cache.Open(n.fanout, n.cluster.Losses(), cfg.FS, cfg.Config); err != nil {
		cfg.FS.Close()
	}
	return c, err
}

func (n *node) closeCache() {
	if n.cache == nil {
		return
	}
	if err := n.cache.Close(); err != nil {
		n.log.Warn("cannot close the object cache", "err", err)
	}
}

// newGateway returns the gateway over the cache, or over the fan-out if there is no cache.
// The gateway holds all requests for a VDI while the cache has writes of the last run to
// replay for it.
func (n *node) newGateway() *gateway.Gateway {
	owners := peer.NewOwners(n.pools.owners, func() uint32 { return cluster.AsOf(n.cluster.Index()) })
	parts := gateway.Parts{
		Below: n.fanout, Cluster: n.cluster, Ownerships: n.cluster.Owners(), Losses: n.cluster.Losses(),
		Owners: owners, Self: n.cluster.Incarnation(), Log: n.log,
	}
	if n.cache == nil {
		return gateway.New(parts)
	}
	parts.Cache = n.cache
	g := gateway.New(parts)
	for _, vdi := range n.cache.Unfinished() {
		g.Resume(vdi, func(ctx context.Context) {
			ref, _ := n.cluster.Ref(sheep.DataObject(vdi, 0)) // the log refuses an unknown VDI
			n.cache.Resume(ctx, ref)
		})
	}
	return g
}

// pushTimeout is the time that a stop adds for the dirty data of the cache. The next start
// pushes the rest.
func (n *node) pushTimeout() time.Duration {
	if n.cache == nil || n.cache.Report().Dirty == 0 {
		return 0
	}
	return syncTimeout
}

// controlCache carries out an operator's order. It leaves a write loss unacknowledged: the
// disk's client has to hear of it.
func (n *node) controlCache(ctx context.Context, b proto.CacheBody) error {
	switch {
	case b.Action == proto.CacheOn || b.Action == proto.CacheOff:
		return n.cluster.VDITable().SetCaching(ctx, b.VDI, b.Action == proto.CacheOn)
	case b.Action == proto.CacheFlush:
		return n.drainCache(ctx, b.VDI)
	case n.cache == nil:
		return nil
	case b.VDI == 0:
		n.cache.Purge()
	default:
		n.cache.Invalidate(b.VDI)
	}
	return nil
}

// drainCache pushes the dirty data of a VDI. Only an owner has any, or a former owner that
// still drains. The error is sheep.ErrLostWrites if some can no longer be pushed.
func (n *node) drainCache(ctx context.Context, vdi sheep.VDIID) error {
	if err := n.cluster.Sync(ctx); err != nil { // caching may just have been switched off
		return err
	}
	if own, _ := n.cluster.Owners().Owner(vdi); n.cache != nil && (own.Owner == n.cluster.Incarnation() || own.Draining) {
		if err := n.cache.Drain(ctx, vdi); err != nil {
			return err
		}
	}
	if n.cluster.Losses().PossibleLoss(vdi).Unverifiable {
		return fmt.Errorf("flush VDI %v: %w", vdi, sheep.ErrLostWrites)
	}
	return nil
}

func (n *node) cacheReport(context.Context, sheep.VDIID) (report.Cache, error) {
	if n.cache == nil {
		return report.Cache{Size: uint64(n.cfg.Cache.Size), Failure: n.cacheFailure}, nil
	}
	r, view := n.cache.Report(), n.cluster.View()
	for _, id := range view.Uncached {
		if !slices.ContainsFunc(r.VDIs, func(v report.CachedVDI) bool { return v.VDI == id }) {
			r.VDIs = append(r.VDIs, report.CachedVDI{VDI: id})
		}
	}
	for i, cached := range r.VDIs {
		v, _ := n.cluster.VDI(cached.VDI)
		r.VDIs[i].Name, r.VDIs[i].Off = v.Name, !view.Cacheable(cached.VDI)
	}
	return r, nil
}
