package cluster

import (
	"context"
	"fmt"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster/internal/state"
)

// A VDITable is the part of a Cluster that lists the VDIs, and keeps their settings. Cluster.VDI
// and Cluster.Ref look up a single one.
type VDITable struct{ *core }

// VDIs returns all VDIs, ascending by number. Deleted ones are included. The caller owns
// the slice.
func (t *VDITable) VDIs() []sheep.VDI {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.state.VDIs()
}

// VDIsNamed returns the VDIs of a name, ascending by number: snapshots,
// the working VDI, and deleted ones if they have kept their name.
func (t *VDITable) VDIsNamed(name string) []sheep.VDI {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.state.VDIsNamed(name)
}

// Head returns the VDI that the clients of a name write to.
func (t *VDITable) Head(name string) (sheep.VDIID, bool) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.state.Head(name)
}

// UsedBitmap returns 2 MiB with a bit for each VDI number, little-endian, set
// if the number is taken. The caller owns it.
func (t *VDITable) UsedBitmap() []byte {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.state.UsedBitmap()
}

// DeletedBitmap returns 2 MiB with a bit for each VDI number, little-endian,
// set if the VDI was deleted. The caller owns it.
func (t *VDITable) DeletedBitmap() []byte {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.state.DeletedBitmap()
}

// Reclaiming returns the deleted VDIs that still have objects to release, ascending.
func (t *VDITable) Reclaiming() (ids []sheep.VDIID) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.state.Reclaiming()
}

// UnknownVDICopies returns 0 if the table has all VDIs. After a restart of the whole
// cluster, some VDIs may be known only to absent nodes. It then returns the fewest copies
// that such a VDI can have.
func (t *VDITable) UnknownVDICopies() (copies int) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.state.UnknownVDICopies()
}

// AwaitVDIs returns when all members have contributed the VDIs of their stores.
func (t *VDITable) AwaitVDIs(ctx context.Context) error {
	for {
		changed := t.changed.Next()
		t.mu.RLock()
		ready := t.state.Ready()
		t.mu.RUnlock()
		if ready {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// Defaults returns the settings that apply to new VDIs.
func (t *VDITable) Defaults() sheep.Defaults {
	s := t.view.Load().Settings
	return sheep.Defaults{Copies: s.Copies, CopyPolicy: s.CopyPolicy, BlockShift: s.BlockShift, Recycle: s.Flags&state.FlagRecycle != 0}
}

// AddVDI adds v to the table, or replaces its entry. Unless old is 0, that VDI becomes a
// snapshot. With setBit the number of v is taken; AddVDI never frees a number.
func (t *VDITable) AddVDI(ctx context.Context, old sheep.VDIID, v sheep.VDI, setBit bool) error {
	return t.command(ctx, fmt.Sprintf("add VDI %v", v.ID), state.AddVDIMsg{Old: old, VDI: v, Used: setBit})
}

// ForgetVDI drops a VDI whose inode was removed by epoch e. It does nothing if the VDI has
// been created again since.
func (t *VDITable) ForgetVDI(ctx context.Context, id sheep.VDIID, e sheep.Epoch) error {
	return t.command(ctx, fmt.Sprintf("forget VDI %v", id), state.ForgetVDIMsg{VDI: id, Epoch: e})
}

// SetVDIDeadline sets the deadline of a VDI and of its later heads. With 0, its clients
// wait for ever. AsCluster restores the cluster's deadline. The error is sheep.ErrNoVDI
// for an unknown or deleted VDI.
func (t *VDITable) SetVDIDeadline(ctx context.Context, vid sheep.VDIID, d time.Duration) error {
	if err := state.ValidVID(vid); err != nil {
		return err
	}
	return t.command(ctx, fmt.Sprintf("set the deadline of VDI %v", vid), state.SetDeadlineMsg{VDI: vid, Value: int64(d)})
}

// SetCaching lets the object caches of all nodes serve a VDI, or forbids it. The setting
// covers the VDI's snapshots and the heads that follow it.
func (t *VDITable) SetCaching(ctx context.Context, vid sheep.VDIID, on bool) error {
	return t.command(ctx, fmt.Sprintf("switch the caching of VDI %v", vid), state.SetCachingMsg{VDI: vid, On: on})
}

// SetLimit sets the limit of a disk, or removes it if limit is zero. The error is
// sheep.ErrNoVDI for an unknown name, and sheep.ErrInvalid for a limit out of bounds.
func (t *VDITable) SetLimit(ctx context.Context, name string, limit sheep.Limit) error {
	return t.command(ctx, fmt.Sprintf("set the limit of VDI %q", name), state.SetLimitMsg{Name: name, Limit: limit})
}
