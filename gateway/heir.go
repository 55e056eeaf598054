package gateway

import (
	"context"
	"fmt"
	"sync"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
)

// An heir is what a gateway knows of the owner before it: which requests have overtaken
// others until then only that one knew, and it may be dead. The copies know when data
// changed last. The disk guards it.
type heir struct {
	served  sheep.Incarnation // the last gateway that served clients as the owner
	since   time.Time         // when this one became the owner after another
	asked   sheep.Generation  // under which the copies are, or have been, asked
	answer  chan struct{}     // closed when they have answered; nil while nobody asks
	changed time.Time         // what they said: when the owner before changed data last, at the latest
}

// reign takes note of an ownership that is settled.
func (h *heir) reign(own cluster.Ownership, self sheep.Incarnation) {
	if own.Owner == 0 || own.Draining || own.Plan || own.Owner == h.served {
		return
	}
	if own.Owner == self {
		h.since = time.Now()
	}
	h.served = own.Owner
}

// inherit refuses a change that has waited since long before this gateway owned d, if
// the owner before may have served later ones. While the first such change asks the copies
// all others wait with it: they may be its repetition, and what follows that.
func (g *Gateway) inherit(ctx context.Context, by *sheep.Caller, d *disk, gen sheep.Generation) error {
	limit := by.Arrival().Arrived.Add(sheep.GiveUpAfter)
	d.mu.Lock()
	old := limit.Before(d.heir.since)
	ask := old && d.heir.asked != gen
	if ask {
		d.heir.asked, d.heir.answer = gen, make(chan struct{})
	}
	answer, changed := d.heir.answer, d.heir.changed
	d.mu.Unlock()
	if answer != nil {
		if ask {
			last := g.lastChange(ctx, d.id, gen)
			d.mu.Lock()
			d.heir.changed, d.heir.answer = last, nil
			d.mu.Unlock()
			close(answer)
		}
		<-answer
		if caller := by.Waiting(ctx); caller.Err() != nil { // it has gone meanwhile
			return fmt.Errorf("change VDI %v: %w", d.id, context.Cause(caller))
		}
		d.mu.Lock()
		changed = d.heir.changed
		d.mu.Unlock()
	}
	if old && changed.After(limit) {
		return fmt.Errorf("change VDI %v, which another gateway has owned since: %w", d.id, sheep.ErrOvertaken)
	}
	return nil
}

// lastChange returns when data of a VDI changed last before generation gen, or later.
// What a node does not tell may have been just now.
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
			ago, ok, err := g.owners.LastChange(ctx, m.Node, vdi, gen)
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
