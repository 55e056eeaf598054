package fanout

import (
	"context"
	"slices"
	"sync/atomic"

	"sheepdog/sheep"
	"sheepdog/sheep/replica"
	"sheepdog/sheep/rpc/peer"
	"sheepdog/sheep/rpc/proto"
)

// Dense reports whether a holder has the space for all bytes of its copy or strip, as that of a
// preallocated object does. It waits while a later epoch may help.
func (f *Fanout) Dense(ctx context.Context, ref sheep.Ref) (bool, error) {
	var dense atomic.Bool
	ids := []sheep.ObjectID{ref.ID}
	local := func(ctx context.Context, ref sheep.Ref) error {
		states, err := f.local.States(ctx, ref.Epoch, ids)
		dense.CompareAndSwap(false, slices.ContainsFunc(states, func(s replica.State) bool { return s.Dense }))
		return err
	}
	remote := func(ctx context.Context, to peer.Peer, ref sheep.Ref) error {
		states, err := f.peers.Stat(ctx, to, ref.Epoch, ids)
		dense.CompareAndSwap(false, slices.ContainsFunc(states, func(s proto.CopyState) bool { return s.Bits&proto.CopyDense != 0 }))
		return err
	}
	err := f.retry(ctx, "describe", ref, func(v *nodes) error {
		errs, err := f.askAll(ctx, v, ref, local, remote)
		if err != nil {
			return err
		}
		return worst(errs)
	})
	return dense.Load(), err
}
