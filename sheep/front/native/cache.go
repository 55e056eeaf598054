package native

import "sheepdog/sheep/rpc/proto"

// cacheable reports whether a request with the flags accepts the object cache.
func cacheable(f proto.Flags) bool { return deferrable(f) && !f.Has(proto.FlagNoObjectCache) }

// controlCache serves CONTROL_CACHE.
func (d *Daemon) controlCache(r *Request) {
	b, err := proto.DecodeCacheBody(r.Header.Body)
	switch {
	case err != nil:
		d.fail(r, err)
	case d.ControlCache == nil:
		unsupported(d, r)
	default:
		d.finish(r, d.ControlCache(r.Ctx, b))
	}
}
