package cache

import (
	"maps"
	"slices"
	"time"

	"sheepdog/sheep/rpc/report"
)

// Report returns what the cache holds.
func (c *Cache) Report() report.Cache {
	c.mu.Lock()
	defer c.mu.Unlock()
	all := report.Cache{Size: uint64(c.cfg.Size), Used: uint64(c.space.used), Hits: c.hits, Misses: c.misses}
	if c.failure != nil {
		all.Failure = c.failure.Error() + "; repair its drive, then run dog vdi cache purge"
	}
	for _, id := range slices.Sorted(maps.Keys(c.volumes)) {
		if r := c.volumes[id].report(); r.Clean+r.Dirty > 0 {
			all.VDIs = append(all.VDIs, r)
			all.Dirty += r.Dirty
			all.DirtyAge = max(all.DirtyAge, r.DirtyAge)
		}
	}
	return all
}

func (v *volume) report() report.CachedVDI {
	r := report.CachedVDI{VDI: v.id, Hits: v.hits, Misses: v.misses}
	for _, o := range v.objects {
		for _, e := range o.extents {
			if v.dirty(e) {
				r.Dirty += uint64(e.to - e.from)
			} else {
				r.Clean += uint64(e.to - e.from)
			}
		}
	}
	if len(v.pending) > 0 {
		r.DirtyAge = time.Since(v.pending[0].written)
		if v.pushErr != nil {
			r.PushError = v.pushErr.Error()
		}
	}
	return r
}
