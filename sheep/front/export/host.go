package export

import (
	"context"
	"errors"
	"fmt"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/base/inflight"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/volume/blockdev"
	"sheepdog/sheep/volume/vdi"
)

// A host is the blockdev.LocalHost of this node. Its requests take the same path as those of
// native clients.
type host struct {
	*vdi.Guard
	parts  *Parts
	caller *sheep.Caller // nil for the node itself
}

// For implements blockdev.LocalHost.
func (h *host) For(by *sheep.Caller) blockdev.Host {
	view := *h
	view.caller = by
	return &view
}

// Lookup finds a disk by its name.
func (h *host) Lookup(ctx context.Context, name, tag string, snapID uint32) (sheep.VDI, error) {
	return h.parts.Operations.Lookup(ctx, name, tag, snapID)
}

// MapVersion returns the generation of this gateway's ownership.
func (h *host) MapVersion(id sheep.VDIID) (version uint64, ok bool) {
	g := h.parts.Gateway.Owns(id)
	return uint64(g), g != 0
}

// Waits for a lease that has lapsed.
const (
	leaseRetry   = 20 * time.Millisecond
	leaseTimeout = 10 * time.Second
)

// Read retries while this node has no lease, so that a slow sheep causes no error in a
// guest. If the lease does not return, it fails with sheep.ErrShutdown, and the client
// goes elsewhere.
func (h *host) Read(ctx context.Context, ref sheep.Ref, p []byte, off uint32) error {
	ref.Caller = h.caller
	err := h.parts.Requests.Read(ctx, ref, p, off)
	if !errors.Is(err, sheep.ErrCluster) {
		return err
	}
	deadline := h.parts.Cluster.View().DeadlineOf(ref.ID.VDI())
	tick := time.NewTicker(leaseRetry)
	defer tick.Stop()
	for begin := time.Now(); errors.Is(err, sheep.ErrCluster); err = h.parts.Requests.Read(ctx, ref, p, off) {
		waited := time.Since(begin)
		switch {
		case deadline != 0 && waited > deadline:
			return fmt.Errorf("%w: %v", sheep.ErrIO, err) // the client gets an error, as it wants to
		case waited > leaseTimeout || h.parts.Cluster.View().Status == cluster.Killed:
			return fmt.Errorf("%w: %w", sheep.ErrShutdown, err)
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return err
}

func (h *host) Write(ctx context.Context, ref sheep.Ref, w *sheep.Write) error {
	ref.Caller = h.caller
	return h.parts.Requests.Write(ctx, ref, w)
}

func (h *host) Remove(ctx context.Context, ref sheep.Ref) error {
	ref.Caller = h.caller
	return h.parts.Requests.Remove(ctx, ref)
}

// Reclaim implements blockdev.LocalHost.
func (h *host) Reclaim(ctx context.Context, ref sheep.Ref, off uint32) error {
	return h.parts.Requests.Change(ctx, inflight.Write, ref, func(ctx context.Context, ref sheep.Ref) error {
		return h.Guard.Reclaim(ctx, ref, off)
	})
}

func (h *host) Flush(ctx context.Context, id sheep.VDIID) error {
	return h.parts.Requests.FlushFor(ctx, h.caller, id)
}
