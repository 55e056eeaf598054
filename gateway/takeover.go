package gateway

import (
	"context"
	"fmt"
	"sync"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
)

// A takeover lets a new owner refuse late changes. Only the former owner knew which
// requests it has served, and it may be dead. So the new owner asks the holders when data
// changed last. disk.mu guards it.
type takeover struct {
	served  sheep.Incarnation // the last gateway that served clients as the owner
	since   time.Time         // when this gateway took over
	asked   sheep.Generation  // the generation for which the holders were asked
	answer  chan struct{}     // closed when they have answered; nil while nobody asks
	changed time.Time         // their answer; see lastChange
}

// observe records an ownership that serves clients.
func (h *takeover) observe(own cluster.Ownership, self sheep.Incarnation) {
	if own.Owner == 0 || own.Draining || own.Plan || own.Owner == h.served {
		return
	}
	if own.Owner == self {
		h.since = time.Now()
	}
	h.served = own.Owner
}

// checkTakeover refuses a change that arrived long before this gateway owned d, if the
// former owner may have served later requests. While the first such change asks the
// holders, all other changes wait. One of them may be its repetition, followed by newer
// data.
//
// The wait for the map does not count. The holders cannot tell whose changes they have taken
// meanwhile, and those of the same client would end its connection.
func (g *Gateway) checkTakeover(ctx context.Context, by *sheep.Caller, d *disk, gen sheep.Generation) error {
	o := by.Arrival()
	limit := o.Arrived.Add(o.MapWait + sheep.GiveUpAfter)
	d.mu.Lock()
	old := limit.Before(d.takeover.since)
	ask := old && d.takeover.asked != gen
	if ask {
		d.takeover.asked, d.takeover.answer = gen, make(chan struct{})
	}
	answer, changed := d.takeover.answer, d.takeover.changed
	d.mu.Unlock()
	if answer != nil {
		if ask {
			last := g.lastChange(ctx, d.id, gen)
			d.mu.Lock()
			d.takeover.changed, d.takeover.answer = last, nil
			d.mu.Unlock()
			close(answer)
		}
		<-answer
		if caller := by.Waiting(ctx); caller.Err() != nil { // the client has gone meanwhile
			return fmt.Errorf("change VDI %v: %w", d.id, context.Cause(caller))
		}
		d.mu.Lock()
		changed = d.takeover.changed
		d.mu.Unlock()
	}
	if old && changed.After(limit) {
		return fmt.Errorf("change VDI %v, which another gateway has owned since: %w", d.id, sheep.ErrOvertaken)
	}
	return nil
}

// lastChange returns an upper bound for the time at which data of a VDI changed last
// before generation gen. A silent storage node counts as changed just now.
func (g *Gateway) lastChange(ctx context.Context, vdi sheep.VDIID, gen sheep.Generation) (last time.Time) {
	ctx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	var mu sync.Mutex
	var wg sync.WaitGroup
	view := g.cluster.View()
	for _, m := range view.Members {
		if !view.Stores(m.Node) {
			continue // it has no copies, and its silence says nothing
		}
		wg.Go(func() {
			ago, ok, err := g.peers.LastChange(ctx, m.Node, vdi, gen)
			if err == nil && !ok {
				return
			}
			mu.Lock()
			defer mu.Unlock()
			if at := time.Now().Add(-ago); at.After(last) {
				last = at
			}
		})
	}
	wg.Wait()
	return last
}
