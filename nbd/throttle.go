package nbd

import "context"

// Under an I/O limit the server delays a read before it runs. It runs a change at once and
// delays the reply, because a change that waited could be overtaken by its own repetition
// elsewhere. A delayed request holds no memory of the budget, so it takes nothing from other
// clients.

// maxThrottled bounds the delayed requests of a connection.
const maxThrottled = 1024

// enterThrottled reports whether the request is subject to a limit. If so, it has taken a
// slot of c.memory.throttled, and the caller frees that.
func (c *conn) enterThrottled(h header) bool {
	counts := h.cmd == cmdRead || h.cmd == cmdWrite || h.cmd == cmdTrim || h.cmd == cmdWriteZeroes
	if !counts || !c.dev.Limited() {
		return false
	}
	c.flush()
	if len(c.memory.throttled) == maxThrottled {
		defer c.watchClient()()
	}
	c.memory.throttled <- struct{}{}
	return true
}

// runThrottled carries out a request under the limit and answers it. It has a goroutine of
// its own: requests that queued for a worker would hold the memory that it waits for.
func (r *request) runThrottled() {
	c := r.c
	defer func() { <-c.memory.throttled }()
	if r.cmd != cmdRead {
		r.run()
	}
	if r.awaitLimit() && r.cmd == cmdRead {
		r.run()
	}
	r.send()
}

// awaitLimit waits without memory, and then takes what the reply needs. It returns false
// if the client has gone.
func (r *request) awaitLimit() bool {
	c, present, need := r.c, r.c.presence.short, int64(minCost)
	if r.cmd == cmdRead {
		need = r.cost
	}
	c.unreserve(r.cost)
	r.cost = 0
	if c.throttle(present, r.dataBytes()) != nil {
		return false
	}
	c.memory.retaking.Lock() // the budget must see one request's bytes before it admits the next
	defer c.memory.retaking.Unlock()
	if !c.srv.budget.Take(need, c, present.Done()) {
		return false
	}
	c.memory.held.Add(need)
	r.cost = need
	return true
}

// throttle waits until the limit allows n bytes. Many zeroes count as several writes, so
// that other requests get their turns in between.
func (c *conn) throttle(ctx context.Context, n uint64) error {
	for {
		piece := min(n, uint64(c.srv.cfg.MaxRequest))
		if err := c.dev.Throttle(ctx, uint32(piece)); err != nil || piece == n {
			return err
		}
		n -= piece
	}
}

// dataBytes returns how many bytes a checked request reads, writes or has allocated.
func (r *request) dataBytes() uint64 {
	if r.cmd == cmdRead || r.cmd == cmdWrite || r.allocated {
		return r.length
	}
	return 0
}
