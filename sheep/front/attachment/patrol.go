package attachment

import (
	"context"
	"maps"
	"slices"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster/access"
)

// Run looks after the attachments of this gateway until ctx ends. It also counts the grace
// time, on this node's own clock and only while the cluster serves.
func (h *Host) Run(ctx context.Context) {
	tick := time.NewTicker(patrolEvery)
	defer tick.Stop()
	var past []uint64 // the log index at each of the last ticks
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		if v := h.cluster.View(); v.Serving() != nil || h.cluster.Lease() != nil {
			past = past[:0]
			continue
		}
		if past = append(past, h.cluster.Index()); len(past) > int(GraceTime/patrolEvery) {
			h.overdue.Store(past[0])
			past = slices.Delete(past, 0, 1)
		}
		if err := h.patrol(ctx); err != nil && ctx.Err() == nil {
			h.log.Debug("cannot report on a client", "err", err)
		}
	}
}

// patrol tells the log where it differs from what this gateway sees.
func (h *Host) patrol(ctx context.Context) error {
	h.mu.Lock()
	open := slices.Sorted(maps.Keys(h.clients))
	h.mu.Unlock()
	for _, c := range h.cluster.Attachments().Concerning(open) {
		if seen := h.look(c.Disk, c.Attachment); seen != 0 {
			if err := h.report(ctx, c.Disk, access.Writer{Client: c.Client}, seen); err != nil {
				return err
			}
		}
	}
	return nil
}

// look returns what the log has yet to learn of a client, or 0.
//
// A client of this machine that reconnects only when it has a request still counts as present
// while its process lives. So does a native client while its gateway lives, because its lock
// outlasts its connections.
func (h *Host) look(disk string, a sheep.Attachment) access.Sighting {
	native, mine := a.Client.Kind == sheep.KindNative, a.Gateway == h.cluster.Node().Addr
	present := !native && h.connected(disk, a.Client)
	if local := a.Client.Machine == h.cluster.Node().Addr.Addr(); !present && (mine || local) {
		alive, known := isAlive(a.Client.Process, local)
		if known && !alive {
			return access.Exited
		}
		present = mine && (native || local && alive && a.Client.Token == 0)
	}
	switch {
	case present && a.State == sheep.Away:
		return access.Reappeared
	case mine && !present && a.State == sheep.Attached:
		return access.Broken
	}
	return 0
}
