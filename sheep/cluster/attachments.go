package cluster

import (
	"context"
	"errors"
	"fmt"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster/access"
	"sheepdog/sheep/cluster/internal/state"
)

// Attachments is the part of a Cluster that knows which clients have the disks. Package access
// has the rule.
type Attachments struct {
	*core
	locks  *Locks    // set once; they stand in for attachments at feature level 2
	vdis   *VDITable // set once
	fences fences    // guarded by mu
}

// gate returns this node's terms. The caller holds mu.
func (a *Attachments) gate() access.Gate {
	return access.Gate{Life: a.inc, Node: a.self, Locks: a.state.Locking()}
}

// Admits is access.Table.Admits for a client of this gateway.
func (a *Attachments) Admits(disk string, w *access.Writer) error {
	a.mu.RLock()
	defer a.mu.RUnlock()
	return a.state.Attachments().Admits(disk, w, a.gate())
}

// Judge returns nil if w may change the VDI now, and asOf as sheep.Claim.Check does. Otherwise
// the error is access.ErrUnclaimed, sheep.ErrOvertaken, or matches sheep.ErrVDILocked. Judge admits
// what is no head, because the Guard protects that. claimed says that the log has granted a
// claim of w itself. Judge does not allocate unless it fails.
func (a *Attachments) Judge(id sheep.VDIID, w *access.Writer, claimed bool) (asOf uint32, err error) {
	a.mu.RLock()
	defer a.mu.RUnlock()
	return AsOf(a.state.Index()), a.state.Judge(id, w, a.gate(), claimed)
}

// Protected reports whether the VDI is the head of a volume that no client may change. Judge keeps
// writes off it. The changes that need no attachment ask here.
func (a *Attachments) Protected(id sheep.VDIID) bool {
	a.mu.RLock()
	defer a.mu.RUnlock()
	return a.state.Protected(id)
}

// StandingOf returns the standing of w's client. It does not allocate.
func (a *Attachments) StandingOf(disk string, w *access.Writer) access.Standing {
	a.mu.RLock()
	defer a.mu.RUnlock()
	return a.state.Attachments().StandingOf(disk, w, a.gate())
}

// NativeProcesses is access.Table.NativeProcesses.
func (a *Attachments) NativeProcesses(disk string) []sheep.Process {
	a.mu.RLock()
	defer a.mu.RUnlock()
	return a.state.Attachments().NativeProcesses(disk)
}

// Concerning is access.Table.Concerning for this gateway.
func (a *Attachments) Concerning(open []string) []access.Concern {
	a.mu.RLock()
	defer a.mu.RUnlock()
	return a.state.Attachments().Concerning(a.self.Addr, open)
}

// Holders is access.Table.Holders.
func (a *Attachments) Holders(disk string) []sheep.Initiator {
	a.mu.RLock()
	defer a.mu.RUnlock()
	return a.state.Attachments().Holders(disk)
}

// All is access.Table.All. The caller owns the result.
func (a *Attachments) All() map[string]sheep.DiskAccess {
	a.mu.RLock()
	defer a.mu.RUnlock()
	return a.state.Attachments().All()
}

// Claim attaches the client of a connection, or moves its attachment to that connection. It
// does not wait for another client. The errors are those of Judge but for access.ErrUnclaimed, and
// sheep.ErrNoVDI. logged is false at feature level 2, where a lock takes the place of the claim.
func (a *Attachments) Claim(ctx context.Context, claim access.Claim) (logged bool, err error) {
	if a.view.Load().Level < LevelAttachments {
		if err := a.lockFor(ctx, claim); !errors.Is(err, sheep.ErrAgain) {
			return false, err
		}
	}
	_, err = a.propose(ctx, state.ClaimMsg{Claim: claim})
	return err == nil, err
}

// Report tells the log what this gateway has seen of a client.
func (a *Attachments) Report(ctx context.Context, disk string, w access.Writer, seen access.Sighting) error {
	if a.view.Load().Level < LevelAttachments {
		return a.unlockFor(ctx, disk, &w, seen)
	}
	return a.command(ctx, fmt.Sprintf("report on client %v of VDI %q", w.Client, disk), state.SightingMsg{Disk: disk, Writer: w, Seen: seen})
}

// Told records that access.Standing.Loss need not be reported to the client any more.
func (a *Attachments) Told(ctx context.Context, disk string, w access.Writer, loss uint64) error {
	return a.command(ctx, fmt.Sprintf("record that client %v of VDI %q knows of lost writes", w.Client, disk), state.ToldMsg{Disk: disk, Writer: w, Loss: loss})
}

// SetAccess logs an order; remote.Cluster.SetAccess lists its errors. After sheep.OrderDetach
// the holder's admitted changes go on until the disk's owner has drained.
func (a *Attachments) SetAccess(ctx context.Context, disk string, order sheep.AccessOrder, holder string) error {
	if order == access.Evict || order == access.Barrier {
		return fmt.Errorf("%w: order %d", sheep.ErrInvalid, order)
	}
	return a.command(ctx, fmt.Sprintf("set the access to VDI %q", disk), state.AccessMsg{Disk: disk, Order: order, Holder: holder})
}

// Barrier lets the owner of a disk drain. It admits no change afterwards whose sheep.Claim was
// checked before this entry of the log. The admitted changes go on until the owner has drained.
func (a *Attachments) Barrier(ctx context.Context, disk string) error {
	return a.command(ctx, fmt.Sprintf("fence VDI %q", disk), state.AccessMsg{Disk: disk, Order: access.Barrier})
}

// Evict ends all attachments of a disk, or its exclusive lock at feature level 2.
func (a *Attachments) Evict(ctx context.Context, disk string) error {
	if head, ok := a.vdis.Head(disk); ok && a.view.Load().Level < LevelAttachments {
		return a.locks.Unlock(ctx, head, false, a.self)
	}
	return a.command(ctx, fmt.Sprintf("unlock VDI %q", disk), state.AccessMsg{Disk: disk, Order: access.Evict})
}
