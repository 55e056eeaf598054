package cluster

import (
	"context"
	"errors"
	"fmt"

	"sheepdog/sheep"
)

// Each method below proposes one message and returns when this node has applied it. If the
// state machine refuses the message, the error wraps a sentinel of package sheep.

// command proposes m, and wraps an error with the name of the operation.
func (c *Cluster) command(ctx context.Context, what string, m message) error {
	if _, err := c.propose(ctx, m); err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	return nil
}

// Format turns the current members into an empty cluster in epoch 1. Every store loses its
// objects. s.Ctime must differ from that of every earlier cluster.
func (c *Cluster) Format(ctx context.Context, s Settings) error {
	return c.command(ctx, "format the cluster", formatMsg{s})
}

// ForceRecover gives up absent stores. A waiting cluster starts with the members that are
// present. A running cluster stops waiting for the copies of former members. The error is
// sheep.ErrInvalid if the cluster waits for no store.
func (c *Cluster) ForceRecover(ctx context.Context) error {
	for {
		changed := c.Changed()
		err := c.command(ctx, "force recovery", forceRecoverMsg{c.skippedEpochs()})
		if !errors.Is(err, sheep.ErrAgain) {
			return err
		}
		select {
		case <-changed: // members are still contributing their VDIs
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// SetRecovery switches recovery on or off in the whole cluster.
func (c *Cluster) SetRecovery(ctx context.Context, on bool) error {
	return c.command(ctx, "switch recovery", setRecoveryMsg{on})
}

// SetVNodes changes the weight of this node, which begins an epoch. Clusters
// with automatic weights and gateways refuse with sheep.ErrInvalid.
func (c *Cluster) SetVNodes(ctx context.Context, n uint16) error {
	if n == 0 {
		return fmt.Errorf("set vnodes: %w: 0 vnodes", sheep.ErrInvalid)
	}
	return c.command(ctx, "set vnodes", updateNodeMsg{vnodes: n})
}

// AlterClusterCopies changes the default number of copies of new VDIs.
func (c *Cluster) AlterClusterCopies(ctx context.Context, copies uint8) error {
	return c.command(ctx, "alter the default copies", alterClusterMsg{copies})
}

// SetLocks has the cluster lock disks, or not.
func (c *Cluster) SetLocks(ctx context.Context, on bool) error {
	return c.command(ctx, "switch locks", setLocksMsg{on})
}

// MarkComplete records that all copies of this node are up to date for epoch e. It returns
// a *sheep.StaleEpochError if the cluster has left that epoch.
func (c *Cluster) MarkComplete(ctx context.Context, e sheep.Epoch) error {
	return c.command(ctx, fmt.Sprintf("complete epoch %d", e), completeMsg{e})
}

// AddVDI adds v to the table, or replaces its entry. Unless old is 0, that VDI becomes a
// snapshot. With setBit the number of v is taken; AddVDI never frees a number.
func (c *Cluster) AddVDI(ctx context.Context, old sheep.VDIID, v sheep.VDI, setBit bool) error {
	return c.command(ctx, fmt.Sprintf("add VDI %v", v.ID), addVDIMsg{old, v, setBit})
}

// ForgetVDI drops a VDI whose inode was removed by epoch e. It does nothing if the VDI has
// been created again since.
func (c *Cluster) ForgetVDI(ctx context.Context, id sheep.VDIID, e sheep.Epoch) error {
	return c.command(ctx, fmt.Sprintf("forget VDI %v", id), forgetVDIMsg{id, e})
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
func (c *Cluster) Lock(ctx context.Context, vid sheep.VDIID, r LockRequest) error {
	return c.command(ctx, fmt.Sprintf("lock VDI %v", vid),
		lockMsg{vid: vid, shared: r.Shared, bound: r.Session != 0, session: r.Session, client: clipped(r.Client), writer: r.Writer})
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
func (c *Cluster) NewSession() uint64 { return c.sessions.Add(1) }

// EndSession releases the remaining locks of a session, including those that a snapshot
// has moved to a new head. If ctx ends first, the release goes on in the background,
// because nothing else frees these locks while the daemon runs.
func (c *Cluster) EndSession(ctx context.Context, session uint64) error {
	what := fmt.Sprintf("end session %d", session)
	done := make(chan error, 1)
	go func() { // ends with the membership at the latest
		done <- c.command(context.WithoutCancel(ctx), what, endSessionMsg{session})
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
func (c *Cluster) Unlock(ctx context.Context, vid sheep.VDIID, shared bool, node sheep.Node) error {
	return c.command(ctx, fmt.Sprintf("unlock VDI %v", vid), unlockMsg{vid, shared, canonical(node)})
}

// Coherence records that a client of this gateway has changed the inode of a shared VDI.
// The other participants must then read it again. With validate, it records that the
// client has read the current inode. It returns sheep.ErrNoVDI if this gateway does not
// share the VDI.
func (c *Cluster) Coherence(ctx context.Context, vid sheep.VDIID, validate bool) error {
	return c.command(ctx, fmt.Sprintf("coherence of VDI %v", vid), coherenceMsg{vid, validate})
}

// Own asks for the ownership of a VDI and returns the log's decision. The owner may be
// another node, and the ownership may still be Draining.
func (c *Cluster) Own(ctx context.Context, vid sheep.VDIID) (Ownership, error) {
	out, err := c.propose(ctx, ownMsg{vid})
	if err != nil {
		return Ownership{}, fmt.Errorf("own VDI %v: %w", vid, err)
	}
	return out.ownership, nil
}

// HandOver gives a VDI to another member. This node must then drain the VDI and call
// Drained. The error is sheep.ErrStaleOwner unless this node owns the VDI with generation
// gen.
func (c *Cluster) HandOver(ctx context.Context, vid sheep.VDIID, gen sheep.Generation, to sheep.Incarnation) error {
	return c.command(ctx, fmt.Sprintf("hand VDI %v over", vid), handOverMsg{vid, gen, to})
}

// Drained records that this node has finished and flushed all requests of its former
// generation gen. The next owner may then write. The error is sheep.ErrStaleOwner if no
// owner waits for that generation.
func (c *Cluster) Drained(ctx context.Context, vid sheep.VDIID, gen sheep.Generation) error {
	return c.command(ctx, fmt.Sprintf("drain VDI %v", vid), drainedMsg{vid, gen})
}

// Disown gives up a VDI that this node owns with generation gen. The caller must have
// drained and flushed it.
func (c *Cluster) Disown(ctx context.Context, vid sheep.VDIID, gen sheep.Generation) error {
	return c.command(ctx, fmt.Sprintf("disown VDI %v", vid), disownMsg{vid, gen})
}
