package remote

import (
	"context"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
)

// ControlCache sends an order about the object cache to the daemon at addr, or to the entry
// if addr is empty. A daemon without a cache has nothing to flush or purge, and succeeds.
func (c *Cluster) ControlCache(ctx context.Context, addr string, vdi sheep.VDIID, action proto.CacheAction) error {
	_, _, err := c.Do(ctx, Request{Op: proto.OpControlCache, To: addr, Body: proto.CacheBody{VDI: vdi, Action: action}.Body()})
	return err
}
