package gateway

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"sheepdog/gateway/inflight"
	"sheepdog/sheep"
)

// settleTimeout is how long a client that is new to a VDI waits for other gateways.
const settleTimeout = time.Second

// visit has the owner of d know of the client that ctx names, if that is new to the
// VDI, before its request is served. The owner is this gateway if it is the zero Node.
func (g *Gateway) visit(ctx context.Context, by *sheep.Caller, d *disk, change bool, owner sheep.Node) error {
	if by == nil || by.Origin.From != 0 || by.Granted() {
		return nil // its gateway has seen to that, or it is part of another
	}
	caller := by.Waiting(ctx)
	err := by.Visitor.Announce(caller, d.id, change, func() error {
		if !owner.Addr.IsValid() {
			g.welcome(ctx, d)
			return nil
		}
		inflight.Of(ctx).AsksOwner(owner)
		return g.owners.Visit(caller, owner, d.id)
	})
	if err == nil && caller.Err() != nil {
		err = context.Cause(caller) // it has gone meanwhile
	}
	if err != nil {
		return fmt.Errorf("announce a client of VDI %v: %w", d.id, err)
	}
	return nil
}

// welcome returns when nothing can replace any more what a client is about to be
// answered that is new to the VDI, and may have used another gateway before. Any member
// may be that gateway, also one that has yet to forward its first change.
func (g *Gateway) welcome(ctx context.Context, d *disk) {
	view, now := g.cluster.View(), time.Now()
	ctx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	var wg sync.WaitGroup
	for _, m := range view.Members {
		if m.Incarnation == g.self {
			continue
		}
		wg.Go(func() {
			if err := g.owners.Settle(ctx, m.Node, d.id); err != nil {
				g.log.Debug("a gateway does not finish what it has forwarded", "vdi", d.id, "node", m.Node, "err", err)
				d.order.doubt(m.Incarnation, now, view)
			}
		})
	}
	wg.Wait()
}

// A wave is the changes to a VDI that were forwarded between two calls of Settle. Its
// disk guards it.
type wave struct {
	count int
	over  chan struct{} // if not nil, Settle waits, and it is closed when count is 0
}

// Settle returns when the owner of a VDI has answered all changes that this gateway has
// forwarded until now.
func (g *Gateway) Settle(ctx context.Context, vdi sheep.VDIID) error {
	g.mu.Lock()
	d := g.disks[vdi]
	g.mu.Unlock()
	if d == nil {
		return nil
	}
	d.mu.Lock()
	if d.sent.count > 0 {
		d.sent.over = make(chan struct{})
		d.settling = append(d.settling, d.sent)
		d.sent = new(wave)
	}
	waves := slices.Clone(d.settling)
	d.mu.Unlock()
	for _, w := range waves {
		select {
		case <-w.over:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

// forward sends a change to the owner of d.
func (g *Gateway) forward(ctx context.Context, by *sheep.Caller, d *disk, owner sheep.Node, send func(owner sheep.Node) error) error {
	if err := g.visit(ctx, by, d, true, owner); err != nil {
		return err
	}
	inflight.Of(ctx).AsksOwner(owner)
	d.mu.Lock()
	w := d.sent
	w.count++
	d.mu.Unlock()
	defer d.answered(w)
	return send(owner)
}

// answered takes a change out of its wave.
func (d *disk) answered(w *wave) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if w.count--; w.count == 0 && w.over != nil {
		close(w.over)
		d.settling = slices.DeleteFunc(d.settling, func(v *wave) bool { return v == w })
	}
}
