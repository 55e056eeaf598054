package recovery

import (
	"context"
	"fmt"
	"net/netip"
	"slices"

	"sheepdog/sheep"
)

// Repair replaces this node's copy of the object by that of the node at from,
// because somebody has compared them and found this one wrong. If the other is not known
// to be current either, this one becomes what it is to be as ever, or the error says who
// may have something newer.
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
		return err // whoever has compared the copies may not know of the epoch yet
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
		err = fmt.Errorf("repair object %v from %v, which is not certain any more: %w", id, view.Nodes[i], sheep.ErrAgain)
	default:
		err = r.fetch(ctx, r.peerSource(ctx, view.Nodes[i], view, id, true), view, id, state.Written, fetchNow)
	}
	if err != nil {
		r.Wake() // recovery goes on with it
		return err
	}
	r.MarkVerified(id, view.Epoch)
	r.log.Warn("copy was wrong and has been replaced", "oid", id, "node", view.Nodes[i], "epoch", view.Epoch)
	return nil
}
