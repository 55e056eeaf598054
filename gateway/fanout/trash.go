package fanout

import (
	"context"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/peer"
	"sheepdog/sheep/rpc/proto"
)

// The trash takes only what is known to be up to date. In a cluster that is not healed, the
// fan-out therefore has an object verified before it removes it. The holders cannot do that by
// themselves: the first removal would make the other copies obsolete.

const (
	verifyTimeout = 5 * time.Second // for copies that wait for an absent node
	verifyPause   = time.Minute     // without verification after that, so that the deletion goes on
)

// verifyForTrash has every holder verify its copy, and fetches nothing. It returns ref.
func (f replicas) verifyForTrash(ctx context.Context, v *nodes, ref sheep.Ref) sheep.Ref {
	if time.Now().UnixNano() < f.noVerifyUntil.Load() {
		return ref
	}
	ctx, cancel := context.WithTimeout(ctx, verifyTimeout)
	defer cancel()
	read := sheep.Ref{ID: ref.ID, Policy: ref.Policy, Size: ref.Size, OnStale: sheep.StaleReject}
	_, _ = f.askAll(ctx, v, read, // each holder knows the outcome for its own copy
		func(ctx context.Context, ref sheep.Ref) error { return f.local.Read(ctx, ref, make([]byte, 1), 0) },
		func(ctx context.Context, to peer.Peer, ref sheep.Ref) error {
			return f.peers.Read(ctx, to, ref, make([]byte, 1), 0)
		})
	if ctx.Err() != nil {
		f.noVerifyUntil.Store(time.Now().Add(verifyPause).UnixNano())
	}
	return ref
}

// verifyForTrash returns ref without its trash unless the last version of the object is known.
func (c *coded) verifyForTrash(ctx context.Context, v *nodes, ref sheep.Ref) sheep.Ref {
	if _, err := c.service.Group(v.View).Open(ctx, ref, proto.ForRead); err != nil {
		ref.Trash = 0
	}
	return ref
}
