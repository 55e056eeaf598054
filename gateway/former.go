package gateway

import (
	"context"
	"fmt"
	"sync"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
)

// An owner refuses a late change only for what it has served itself. But the change may
// have waited while the disk got another owner, or while a snapshot gave it a new head. So
// the gateway of such a change asks the former owners. takeover.go covers a dead one.

// An inquiry holds what the former owners of a disk have answered.
type inquiry struct {
	answered chan struct{} // closed when latest is set
	latest   time.Time     // the last change that they took through other gateways arrived then
}

// checkFormerOwners refuses a change of this gateway's client if a former owner of the disk
// has taken a much later change through another gateway. The first change that is older than
// the present ownership asks all members, and the other old ones wait for it.
func (g *Gateway) checkFormerOwners(ctx context.Context, by *sheep.Caller, d *disk) error {
	if by.Forwarded() || by.Granted() {
		return nil
	}
	limit := by.Arrival().Arrived.Add(sheep.GiveUpAfter)
	d.mu.Lock()
	if !limit.Before(d.takeover.since) {
		d.mu.Unlock()
		return nil
	}
	owner, ask := d.takeover.served, d.takeover.former == nil
	if ask {
		d.takeover.former = &inquiry{answered: make(chan struct{})}
	}
	q := d.takeover.former
	d.mu.Unlock()
	if ask {
		q.latest = g.askFormerOwners(ctx, d.id, owner)
		close(q.answered)
	}
	if err := awaitAnswer(by.Waiting(ctx), d.id, q.answered); err != nil {
		return err
	}
	if q.latest.After(limit) {
		return fmt.Errorf("change VDI %v, whose former owner has taken later changes: %w", d.id, sheep.ErrOvertaken)
	}
	return nil
}

// askFormerOwners returns the latest answer to Owned.LastForeignChange. It asks the present
// owner only about the ancestors of vdi, because that owner knows best what conflicts in
// vdi itself. A silent member counts as no former owner.
func (g *Gateway) askFormerOwners(ctx context.Context, vdi sheep.VDIID, owner sheep.Incarnation) (latest time.Time) {
	v, _ := g.cluster.VDI(vdi)
	latest, _ = g.askAll(ctx, func(ctx context.Context, m cluster.Member) (time.Duration, bool, error) {
		about := vdi
		if m.Incarnation == owner {
			about = v.Parent
		}
		switch {
		case about == 0:
			return 0, false, nil
		case m.Incarnation == g.self:
			return g.Owned(0).LastForeignChange(ctx, about)
		}
		return g.peers.LastForeignChange(ctx, m.Node, about)
	})
	return latest
}

// LastForeignChange returns the age of the last change that this gateway has taken, as the
// owner of vdi or of its ancestors, from clients of any gateway but the one that asks. ok is
// false if there is none.
func (o Owned) LastForeignChange(ctx context.Context, vdi sheep.VDIID) (ago time.Duration, ok bool, err error) {
	g := o.g
	if _, known := g.cluster.VDI(vdi); !known {
		if err := g.losses.Sync(ctx); err != nil {
			return 0, false, fmt.Errorf("look for the ancestors of VDI %v: %w", vdi, err)
		}
	}
	var latest time.Time
	for seen := make(map[sheep.VDIID]bool); vdi != 0 && !seen[vdi]; { // clients can write any parent
		seen[vdi] = true
		if d := g.known(vdi); d != nil {
			latest = later(latest, d.order.lastChange(o.from))
		}
		v, _ := g.cluster.VDI(vdi)
		vdi = v.Parent
	}
	return time.Since(latest), !latest.IsZero(), nil
}

// askAll asks every member for the age of an event, and returns the time of the latest one.
// silent says that a member has failed, or has not answered in time.
func (g *Gateway) askAll(ctx context.Context, ask func(context.Context, cluster.Member) (ago time.Duration, ok bool, err error)) (latest time.Time, silent bool) {
	ctx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, m := range g.cluster.View().Members {
		wg.Go(func() {
			ago, ok, err := ask(ctx, m)
			mu.Lock()
			defer mu.Unlock()
			if silent = silent || err != nil; ok {
				latest = later(latest, time.Now().Add(-ago))
			}
		})
	}
	wg.Wait()
	return latest, silent
}

// awaitAnswer waits for answered, which is closed within settleTimeout. It fails if the
// client has gone by then.
func awaitAnswer(caller context.Context, vdi sheep.VDIID, answered <-chan struct{}) error {
	if <-answered; caller.Err() != nil {
		return fmt.Errorf("change VDI %v: %w", vdi, context.Cause(caller))
	}
	return nil
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}
