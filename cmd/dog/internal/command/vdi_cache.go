package command

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
)

// A cacheRow is the object cache of one node; its JSON form is fixed.
type cacheRow struct {
	nodeRow
	Cache report.Cache `json:"cache"`
}

// vdiCacheInfo shows the object caches of all nodes, or only what they hold of one image.
func vdiCacheInfo(ctx context.Context, s *session) error {
	only, err := s.cachedVDI(ctx)
	if err != nil {
		return err
	}
	rows := make([]cacheRow, len(s.nodes.Nodes))
	err = s.eachCache(func(n nodeRow, addr string) error {
		c, err := remote.Report[report.Cache](ctx, s.Cluster, addr)
		c.VDIs = slices.DeleteFunc(c.VDIs, func(v report.CachedVDI) bool { return only != 0 && v.VDI != only })
		rows[n.ID] = cacheRow{n, c}
		return err
	})
	rows = slices.DeleteFunc(rows, func(r cacheRow) bool { return r.Cache.Size == 0 })
	switch {
	case s.opts.json:
		return cmp.Or(s.writeJSON(rows), err)
	case len(rows) > 0:
		s.showCaches(rows)
	case err == nil && !s.opts.raw:
		s.print("No node has an object cache: see sheep -w.\n")
	}
	return err
}

func (s *session) showCaches(rows []cacheRow) {
	const format = "%4v  %-15s  %7v  %8s  %8s  %8s  %s\n"
	if !s.opts.raw {
		s.print(format, "Node", "Name", "VDI id", "Clean", "Dirty", "Hit rate", "State")
	}
	for _, r := range rows {
		for _, v := range r.Cache.VDIs {
			if s.opts.raw {
				s.print("%d %s %v %d %d %d %d %s\n", r.ID, escape(dash(v.Name)), v.VDI, v.Clean, v.Dirty, v.Hits, v.Misses, cacheState(v))
			} else {
				s.print(format, r.ID, dash(v.Name), v.VDI, s.size(v.Clean), s.size(v.Dirty), hitRate(v.Hits, v.Misses), cacheState(v))
			}
		}
	}
	if !s.opts.raw {
		s.print("\n")
		for _, r := range rows {
			s.print("Cache of node %d: %s\n", r.ID, s.cacheSummary(r.Cache))
		}
	}
}

func cacheState(v report.CachedVDI) string {
	switch {
	case v.PushError != "":
		return "stuck"
	case v.Off:
		return "off"
	}
	return "on"
}

func (s *session) cacheSummary(c report.Cache) string {
	text := fmt.Sprintf("%s of %s used, hit rate %s, %s dirty", s.size(c.Used), s.size(c.Size), hitRate(c.Hits, c.Misses), s.size(c.Dirty))
	if c.Dirty > 0 {
		text += fmt.Sprintf(" for %.1fs", c.DirtyAge.Seconds())
	}
	if c.Failure != "" {
		text += "; off: " + c.Failure
	}
	return text
}

func hitRate(hits, misses uint64) string {
	if hits+misses == 0 {
		return "-"
	}
	return fmt.Sprintf("%d%%", 100*hits/(hits+misses))
}

// vdiCacheControl returns a command that carries out the actions in their order. It stops at
// the first one that fails.
func vdiCacheControl(actions ...proto.CacheAction) func(context.Context, *session) error {
	return func(ctx context.Context, s *session) error {
		id, err := s.cachedVDI(ctx)
		if err != nil {
			return err
		}
		for _, action := range actions {
			if action == proto.CacheOn || action == proto.CacheOff { // the cluster log tells all nodes
				if err := s.ControlCache(ctx, "", id, action); err != nil {
					return requestFailed(err)
				}
				continue
			}
			if err := s.controlCaches(ctx, id, action); err != nil {
				return err
			}
		}
		return nil
	}
}

// controlCaches carries out an action at all nodes. All of them know of a write loss, so it is
// reported once.
func (s *session) controlCaches(ctx context.Context, id sheep.VDIID, action proto.CacheAction) error {
	var lost atomic.Bool
	err := s.eachCache(func(_ nodeRow, addr string) error {
		err := s.ControlCache(ctx, addr, id, action)
		if action == proto.CacheFlush && errors.Is(err, sheep.ErrIO) {
			lost.Store(true)
			return nil
		}
		return err
	})
	if lost.Load() {
		return fail(ExitFailure, "Some writes to %s may be lost; its client's next flush fails. dog vdi cache info shows whether a cache still has them.", s.name())
	}
	return err
}

// cachedVDI returns the image that the command line names, or 0 if it names none.
func (s *session) cachedVDI(ctx context.Context) (sheep.VDIID, error) {
	switch {
	case len(s.args) == 0 && s.opts.snapshot.Working():
		return 0, nil
	case len(s.args) == 0:
		return 0, badUsage("Please name the image that the snapshot belongs to")
	}
	id, err := s.Lookup(ctx, s.name(), s.opts.snapshot)
	if err != nil {
		return 0, openFailed(s.name(), s.opts.snapshot, err)
	}
	return id, nil
}

// eachCache calls fn for all nodes in parallel, and warns of each node that fails.
func (s *session) eachCache(fn func(n nodeRow, addr string) error) (result error) {
	id := 0
	for err := range remote.Ordered(slices.Values(s.nodeRows()), queryWidth, func(n nodeRow) error {
		return fn(n, remote.Address(s.nodes.Nodes[n.ID]))
	}) {
		if err != nil {
			f := failed(err, "Failed at the object cache of node %d: %s", id, remote.Text(err))
			s.warn("%v", f)
			result = quiet(f.status)
		}
		id++
	}
	return result
}
