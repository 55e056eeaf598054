package gateway

import (
	"context"
	"fmt"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
)

// A takeover lets a new owner refuse late changes. The former owner knew which requests it
// has served, but it may be dead. So the new owner asks the holders when data changed
// last. disk.mu guards it.
type takeover struct {
	served  sheep.Incarnation // the last gateway that served clients as the owner
	since   time.Time         // when this gateway learned that served had taken over
	asked   sheep.Generation  // the generation for which the holders were asked
	answer  chan struct{}     // closed when they have answered; nil while nobody asks
	changed time.Time         // their answer; see askHolders
	former  *inquiry          // nil until an old change has asked the former owners; see former.go
}

// observe records an ownership that serves clients.
func (h *takeover) observe(own cluster.Ownership) {
	if own.Owner == 0 || own.Draining || own.Plan || own.Owner == h.served {
		return
	}
	h.served, h.since, h.former = own.Owner, time.Now(), nil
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
			last := g.askHolders(ctx, d.id, gen)
			d.mu.Lock()
			d.takeover.changed, d.takeover.answer = last, nil
			d.mu.Unlock()
			close(answer)
		}
		if err := awaitAnswer(by.Waiting(ctx), d.id, answer); err != nil {
			return err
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

// askHolders returns an upper bound for the time at which data of a VDI changed last
// before generation gen. A silent storage node counts as changed just now.
func (g *Gateway) askHolders(ctx context.Context, vdi sheep.VDIID, gen sheep.Generation) time.Time {
	view := g.cluster.View()
	last, silent := g.askAll(ctx, func(ctx context.Context, m cluster.Member) (time.Duration, bool, error) {
		if !view.Stores(m.Node) {
			return 0, false, nil // it has no copies, and its silence says nothing
		}
		return g.peers.LastChange(ctx, m.Node, vdi, gen)
	})
	if silent {
		return time.Now()
	}
	return last
}
