package cluster

import (
	"context"
	"fmt"
	"sync/atomic"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster/internal/state"
)

// Locks is the part of a Cluster that keeps the VDI locks of the wire protocol.
type Locks struct {
	*core
	sessions atomic.Uint64 // so far
}

// A LockRequest describes a lock and its holder. The zero value asks for an exclusive lock
// of an unknown client, which lasts until Unlock.
type LockRequest struct {
	Shared bool
	Client sheep.Client
	Writer uint64 // see sheep.Tenure

	// Session, unless it is 0, binds an exclusive lock to a client. EndSession then
	// releases the lock, and so does the end of this daemon.
	Session uint64
}

// Lock locks a VDI for this gateway. It returns sheep.ErrVDILocked if any gateway holds
// the lock, this one included. The exclusive lock of an absent gateway counts as free.
// Without FlagLocks, Lock only checks that the VDI exists.
func (l *Locks) Lock(ctx context.Context, vid sheep.VDIID, r LockRequest) error {
	return l.command(ctx, fmt.Sprintf("lock VDI %v", vid),
		state.LockMsg{VDI: vid, Shared: r.Shared, Bound: r.Session != 0, Session: r.Session, Client: clipped(r.Client), Writer: r.Writer})
}

// maxClient bounds a client's kind and address in the log, in bytes each.
const maxClient = 255

// clipped shortens the texts of c to maxClient bytes.
func clipped(c sheep.Client) sheep.Client {
	c.Kind, c.Addr = c.Kind[:min(len(c.Kind), maxClient)], c.Addr[:min(len(c.Addr), maxClient)]
	return c
}

// NewSession returns a number for LockRequest.Session. It is unique within this
// incarnation, and never 0.
func (l *Locks) NewSession() uint64 { return l.sessions.Add(1) }

// EndSession releases the remaining locks of a session, including those that a snapshot
// has moved to a new head. If ctx ends first, the release goes on in the background,
// because nothing else frees these locks while the daemon runs.
func (l *Locks) EndSession(ctx context.Context, session uint64) error {
	what := fmt.Sprintf("end session %d", session)
	done := make(chan error, 1)
	go func() { // ends with the membership at the latest
		done <- l.command(context.WithoutCancel(ctx), what, state.EndSessionMsg{Session: session})
	}()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return fmt.Errorf("%s: %w", what, context.Cause(ctx))
	}
}

// Unlock releases the exclusive lock of a VDI, whoever holds it, or the share
// of node in a shared one. It succeeds if there is no such lock.
func (l *Locks) Unlock(ctx context.Context, vid sheep.VDIID, shared bool, node sheep.Node) error {
	return l.command(ctx, fmt.Sprintf("unlock VDI %v", vid), state.UnlockMsg{VDI: vid, Shared: shared, Node: canonical(node)})
}

// Coherence records that a client of this gateway has changed the inode of a shared VDI.
// The other participants must then read it again. With validate, it records that the
// client has read the current inode. It returns sheep.ErrNoVDI if this gateway does not
// share the VDI.
func (l *Locks) Coherence(ctx context.Context, vid sheep.VDIID, validate bool) error {
	return l.command(ctx, fmt.Sprintf("coherence of VDI %v", vid), state.CoherenceMsg{VDI: vid, Validate: validate})
}

// LockOf returns the lock of a VDI as the wire protocol has it. In a cluster that locks, an
// attachment is an exclusive lock. Of the clients of a shared disk it shows a native one, because
// that keeps its own map. The caller owns the result.
func (l *Locks) LockOf(id sheep.VDIID) sheep.Lock {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.state.LockOf(id)
}

// TenureOf returns which client has locked a VDI last, and since when.
func (l *Locks) TenureOf(id sheep.VDIID) sheep.Tenure {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.state.TenureOf(id)
}

// SetLocks has the cluster lock disks, or not.
func (l *Locks) SetLocks(ctx context.Context, on bool) error {
	return l.command(ctx, "switch locks", state.SetLocksMsg{On: on})
}
