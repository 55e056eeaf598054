package vdi

import (
	"context"
	"errors"
	"fmt"

	"sheepdog/sheep"
)

// This file has what package plans needs of a Guard, besides MapCopy and Deletion.

// ForPlan returns a Guard, and its link to the gateway, for the executor of a plan. Their requests
// are made on behalf of by, and pass through the link that wrap returns.
func (g *Guard) ForPlan(by *sheep.Caller, wrap func(Next) Next) (*Guard, Next) {
	g = (&Guard{guardState: g.guardState, gateway: wrap(g.gateway)}).onBehalf(by)
	return g, g.next
}

// AllKnown calls GuardConfig.AllKnown.
func (g *Guard) AllKnown(ctx context.Context) error { return g.cfg.AllKnown(ctx) }

// Ref returns the policy and the size of an object.
func (g *Guard) Ref(ctx context.Context, id sheep.ObjectID) (sheep.Ref, error) {
	ref, _, err := g.resolve(ctx, id)
	return ref, err
}

// TakeTag returns, once, the tag that a client has lately written into a head. saved says that the
// state of a VM goes with it.
func (g *Guard) TakeTag(client string, head sheep.VDIID) (tag string, saved, ok bool) {
	n, ok := g.pendingTags.take(client, head)
	return n.tag, n.saved, ok
}

// Family returns the oldest ancestor of v and all VDIs that stem from it, deleted ones included.
func Family(t Table, v sheep.VDI) []sheep.VDI { return descendants(t, rootOf(t, v).ID) }

// WithResult wraps the error of a step in meaning, the result that C's clients expect.
// Cancellation, lost ownership and lack of space pass unchanged.
func WithResult(meaning, err error) error {
	if err == nil || errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) ||
		errors.Is(err, sheep.ErrStaleOwner) || errors.Is(err, sheep.ErrNotOwner) || errors.Is(err, sheep.ErrNoSpace) {
		return err
	}
	return fmt.Errorf("%w: %w", meaning, err)
}
