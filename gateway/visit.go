package gateway

import (
	"context"
	"fmt"
	"slices"
	"time"

	"sheepdog/gateway/inflight"
	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
)

// A gateway announces each new client to the owner: a visit. The owner then has all other
// gateways settle, that is, wait for the answers to the changes that they have forwarded.
// Only then does it serve the client. late.go says why.

// settleTimeout is how long a client that is new to a VDI waits for other gateways.
const settleTimeout = time.Second

// visit announces a client to the owner of d, if the client is new to the VDI. The zero
// owner is this gateway.
func (g *Gateway) visit(ctx context.Context, by *sheep.Caller, d *disk, change bool, owner sheep.Node) error {
	if by == nil || by.Forwarded() || by.Granted() {
		return nil // the forwarding gateway or the enclosing request has announced it
	}
	caller := by.Waiting(ctx)
	err := by.Visitor.Announce(caller, d.id, change, func() error {
		if !owner.Addr.IsValid() {
			return g.settleOthers(ctx, d)
		}
		inflight.Of(ctx).AsksOwner(owner)
		return g.peers.Visit(caller, owner, d.id)
	})
	if err == nil && caller.Err() != nil {
		err = context.Cause(caller) // the client has gone meanwhile
	}
	if err != nil {
		return fmt.Errorf("announce a client of VDI %v: %w", d.id, err)
	}
	return nil
}

// settleOthers makes sure that no old change of a new client can overwrite its next ones.
// It asks all members: the client's former gateway may have yet to forward its first
// change.
//
// A drain ends the wait with a *sheep.NotOwnerError. The drain waits for the admitted caller,
// and a forwarded change may wait for the drain.
func (g *Gateway) settleOthers(ctx context.Context, d *disk) error {
	own, changed := d.now()
	if own.Draining {
		return &sheep.NotOwnerError{VDI: d.id}
	}
	view, now := g.cluster.View(), time.Now()
	ctx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	answers, asked := make(chan settled, len(view.Members)), 0
	for _, m := range view.Members {
		if m.Incarnation != g.self {
			asked++
			go func() { answers <- settled{m, g.peers.Settle(ctx, m.Node, d.id)} }() // ends with ctx
		}
	}
	for range asked {
		select {
		case <-changed:
			return &sheep.NotOwnerError{VDI: d.id}
		case a := <-answers:
			if a.err != nil {
				g.log.Debug("a gateway does not finish what it has forwarded", "vdi", d.id, "node", a.Node, "err", a.err)
				d.order.markUnsettled(a.Incarnation, now, view)
			}
		}
	}
	return nil
}

// settled is a gateway's answer to Settle.
type settled struct {
	cluster.Member
	err error
}

// A batch counts the changes that were forwarded between two calls of Settle. disk.mu
// guards it.
type batch struct {
	count int
	over  chan struct{} // closed when count drops to 0; nil unless Settle waits
}

// Settle returns when the owner of a VDI has answered all changes that this gateway has
// forwarded until now. Later changes go into a new batch, so a busy gateway still settles.
func (g *Gateway) Settle(ctx context.Context, vdi sheep.VDIID) error {
	d := g.known(vdi)
	if d == nil {
		return nil
	}
	d.mu.Lock()
	if d.sent.count > 0 {
		d.sent.over = make(chan struct{})
		d.settling = append(d.settling, d.sent)
		d.sent = new(batch)
	}
	batches := slices.Clone(d.settling)
	d.mu.Unlock()
	for _, w := range batches {
		select {
		case <-w.over:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

// forward sends a change to the owner of d. It counts the change only after the visit,
// because the owner answers a visit after this gateway has settled.
func (g *Gateway) forward(ctx context.Context, by *sheep.Caller, d *disk, owner sheep.Node, send func(owner sheep.Node) error) error {
	if err := g.visit(ctx, by, d, true, owner); err != nil {
		return err
	}
	if err := g.checkFormerOwners(ctx, by, d); err != nil {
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

// answered takes a change out of its batch.
func (d *disk) answered(w *batch) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if w.count--; w.count == 0 && w.over != nil {
		close(w.over)
		d.settling = slices.DeleteFunc(d.settling, func(v *batch) bool { return v == w })
	}
}
