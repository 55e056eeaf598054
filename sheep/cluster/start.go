package cluster

import (
	"context"
	"time"

	"sheepdog/sheep/cluster/internal/state"
)

// defaultStartTimeout is long enough for machines that start together.
const defaultStartTimeout = 20 * time.Second

// startInTime proposes a StartMsg after Config.StartTimeout. The timeout starts again only
// when the number of members reaches a new maximum, so a flapping node cannot postpone the
// start.
func (c *Cluster) startInTime(ctx context.Context) {
	timeout := c.cfg.StartTimeout
	if timeout == 0 {
		timeout = defaultStartTimeout
	}
	var over <-chan time.Time
	var begin time.Time
	most := 0
	for {
		changed := c.Changed()
		c.mu.RLock()
		ready, count := c.state.MayStart()
		c.mu.RUnlock()
		if count > most {
			most, begin, over = count, time.Now(), nil
		}
		switch {
		case !ready:
			over = nil
		case over == nil:
			over = time.After(time.Until(begin.Add(timeout)))
		}
		select {
		case <-changed:
		case <-over:
			over, begin = nil, time.Now()
			c.log.Warn("the cluster starts without members that are missing; they may join later", "waited", timeout)
			if err := c.command(ctx, "start without missing members", state.StartMsg{}); err != nil {
				c.log.Debug(err.Error()) // another member was faster, or the missing have come
			}
		case <-ctx.Done():
			return
		}
	}
}

// contribute proposes the tables and VDIs of this node's store, if the cluster lacks them.
func (c *Cluster) contribute(ctx context.Context) {
	c.tables.offer(ctx) // first, because the last VDI starts the cluster
	c.mu.RLock()
	offers := c.state.Contributions(c.inc, c.cfg.History.VDIs)
	c.mu.RUnlock()
	for _, m := range offers {
		if err := c.command(ctx, "tell the cluster the VDIs of this store", m); err != nil {
			c.log.Error(err.Error())
			return
		}
	}
}
