package recovery

import (
	"context"
	"fmt"
	"net/netip"
	"slices"

	"sheepdog/sheep"
)

// Repair replaces this node's copy of the object with that of the node at from. A check or
// the scrub calls it after a comparison. If the other copy is not up to date, Repair runs
// an ordinary verification instead. Its error may then name an absent node with a newer
// copy.
//
// The error is sheep.ErrInvalid for an erasure-coded object, or if from is not another
// member. It is sheep.ErrNoObject if from has no copy. After a failed fetch the local copy
// stays out of service until it is verified.
func (r *Recoverer) Repair(ctx context.Context, id sheep.ObjectID, from netip.AddrPort) error {
	view, _ := r.current()
	if view == nil {
		return sheep.ErrWaitForJoin
	}
	if r.policy(id).Erasure() {
		return fmt.Errorf("repair object %v: %w: it has strips, not copies", id, sheep.ErrInvalid)
	}
	i := slices.IndexFunc(view.Nodes, func(n sheep.Node) bool { return n.Addr == from })
	if i < 0 || from == r.self {
		return fmt.Errorf("repair object %v from %v: %w: not another member", id, sheep.FormatAddr(from), sheep.ErrInvalid)
	}
	if err := r.holds(r.ref(id, view.Epoch), view); err != nil {
		return err // the comparison may belong to an older epoch
	}
	state, err := r.askState(ctx, view.Nodes[i], view, id)
	switch {
	case err != nil:
		return err
	case !state.Exists:
		return fmt.Errorf("repair object %v from %v: %w", id, view.Nodes[i], sheep.ErrNoObject)
	case !state.UpToDate:
		_, err := r.verify(ctx, id, view, fetchNow)
		return err
	}
	defer r.LockObject(id)()
	r.Revoke(id)
	if err = r.recall(ctx, id, view); err == nil {
		state, err = r.askState(ctx, view.Nodes[i], view, id)
	}
	switch {
	case err != nil:
	case !state.UpToDate:
		err = fmt.Errorf("repair object %v from %v, whose copy is no longer up to date: %w", id, view.Nodes[i], sheep.ErrAgain)
	default:
		err = r.newTransfer(r.peerSource(ctx, view.Nodes[i], view, id, state), view, id).fetch(ctx, state.Written, fetchNow)
	}
	if err != nil {
		r.Wake() // the background pass takes over
		return err
	}
	r.MarkVerified(id, view.Epoch)
	r.log.Warn("copy was wrong and has been replaced", "oid", id, "node", view.Nodes[i], "epoch", view.Epoch)
	return nil
}
