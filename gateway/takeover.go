package gateway

import (
	"context"
	"fmt"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
)

// A takeover lets a new owner refuse late changes. Only the former owner knew which
// requests it has served, and it may be dead. So the new owner asks the holders when data
// changed last. disk.mu guards it.
type takeover struct {
	served sheep.Incarnation // the last gateway that served clients as the owner
	since  time.Time         // when this gateway learned that served had taken over
	asked  sheep.Generation  // the generation for which the holders were asked
	answer chan struct{}     // closed when they have answered; nil while nobody asks
	last   lastChange        // their answer

	forwarded time.Time // when an owner last carried out a change of this gateway
	former    *inquiry  // nil until an old change has asked the former owners; see former.go
}

// A lastChange is what the holders know of the changes under earlier owners.
type lastChange struct {
	at     time.Time // an upper bound for the latest one
	silent bool      // a storage node has not answered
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
// The holders cannot tell whose changes they have taken. A client's own changes may get
// through while one of them waits for the map, and must not end its connection. So that wait
// counts only from the last change that this gateway got through, and only against what the
// holders report.
func (g *Gateway) checkTakeover(ctx context.Context, by *sheep.Caller, d *disk, gen sheep.Generation) error {
	o := by.Arrival()
	d.mu.Lock()
	excused := min(max(d.takeover.forwarded.Sub(o.Arrived), 0), o.MapWait)
	limit := o.Arrived.Add(excused + sheep.GiveUpAfter)
	waited := o.Arrived.Add(o.MapWait + sheep.GiveUpAfter).Before(d.takeover.since)
	old := limit.Before(d.takeover.since)
	ask := old && d.takeover.asked != gen
	if ask {
		d.takeover.asked, d.takeover.answer = gen, make(chan struct{})
	}
	answer, last := d.takeover.answer, d.takeover.last
	d.mu.Unlock()
	if answer != nil {
		if ask {
			last = g.askHolders(ctx, d.id, gen)
			d.mu.Lock()
			d.takeover.last, d.takeover.answer = last, nil
			d.mu.Unlock()
			close(answer)
		}
		if err := awaitAnswer(by.Waiting(ctx), d.id, answer); err != nil {
			return err
		}
		d.mu.Lock()
		last = d.takeover.last
		d.mu.Unlock()
	}
	if old && last.at.After(limit) || waited && last.silent {
		return fmt.Errorf("change VDI %v, which another gateway has owned since: %w", d.id, sheep.ErrOvertaken)
	}
	return nil
}

// askHolders finds out when data of a VDI changed last before generation gen.
func (g *Gateway) askHolders(ctx context.Context, vdi sheep.VDIID, gen sheep.Generation) (last lastChange) {
	view := g.cluster.View()
	last.at, last.silent = g.askAll(ctx, func(ctx context.Context, m cluster.Member) (time.Duration, bool, error) {
		if !view.Stores(m.Node) {
			return 0, false, nil // it has no copies, and its silence says nothing
		}
		return g.peers.LastChange(ctx, m.Node, vdi, gen)
	})
	return last
}
