package cluster

import (
	"context"
	"slices"

	"sheepdog/sheep"
)

// The methods below read this node's copy of the state. It may lag behind the log; call
// Sync first where that matters.

// VDI returns the table's entry of a VDI, which may be a deleted one. It does not
// allocate.
func (c *Cluster) VDI(id sheep.VDIID) (sheep.VDI, bool) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	st := c.state.vdis.all[id]
	if st == nil {
		return sheep.VDI{}, false
	}
	return st.vdi, true
}

// Ref returns the policy and size of an object. If the table lacks the object's VDI, Ref
// returns the cluster's defaults, and known is false. An attribute is always known: its
// id holds the hash of a name, which need not be the number of a VDI.
func (c *Cluster) Ref(id sheep.ObjectID) (ref sheep.Ref, known bool) {
	v, ok := c.VDI(id.VDI())
	if !ok {
		s := c.View().Settings
		v = sheep.VDI{Policy: s.Policy(), BlockShift: s.BlockShift}
	}
	return v.Ref(id), ok || id.Kind() == sheep.KindAttr
}

// Defaults returns the settings that apply to new VDIs.
func (c *Cluster) Defaults() sheep.Defaults {
	s := c.View().Settings
	return sheep.Defaults{Copies: s.Copies, CopyPolicy: s.CopyPolicy, BlockShift: s.BlockShift, Recycle: s.Flags&FlagRecycle != 0}
}

// VDIsNamed returns the VDIs of a name, ascending by number: snapshots,
// the working VDI, and deleted ones if they have kept their name.
func (c *Cluster) VDIsNamed(name string) []sheep.VDI {
	c.mu.RLock()
	defer c.mu.RUnlock()
	ids := c.state.vdis.named[name]
	vdis := make([]sheep.VDI, len(ids))
	for i, id := range ids {
		vdis[i] = c.state.vdis.all[id].vdi
	}
	return vdis
}

// VDIs returns all VDIs, ascending by number. Deleted ones are included. The caller owns
// the slice.
func (c *Cluster) VDIs() []sheep.VDI {
	c.mu.RLock()
	defer c.mu.RUnlock()
	ids := c.state.vdis.sorted()
	vdis := make([]sheep.VDI, len(ids))
	for i, id := range ids {
		vdis[i] = c.state.vdis.all[id].vdi
	}
	return vdis
}

// UnknownVDICopies returns 0 if the table has all VDIs. After a restart of the whole
// cluster, some VDIs may be known only to absent nodes. It then returns the fewest copies
// that such a VDI can have.
func (c *Cluster) UnknownVDICopies() (copies int) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.state.unknownVDICopies()
}

// AwaitVDIs returns when all members have contributed the VDIs of their stores.
func (c *Cluster) AwaitVDIs(ctx context.Context) error {
	for {
		changed := c.Changed()
		c.mu.RLock()
		ready := c.state.ready()
		c.mu.RUnlock()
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

// UsedBitmap returns 2 MiB with a bit for each VDI number, little-endian, set
// if the number is taken. The caller owns it.
func (c *Cluster) UsedBitmap() []byte {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.state.vdis.bitmap(func(st *vdiState) bool { return st.used })
}

// DeletedBitmap returns 2 MiB with a bit for each VDI number, little-endian,
// set if the VDI was deleted. The caller owns it.
func (c *Cluster) DeletedBitmap() []byte {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.state.vdis.bitmap(func(st *vdiState) bool { return st.vdi.Deleted })
}

// Reclaiming returns the deleted VDIs that still have objects to release, ascending.
func (c *Cluster) Reclaiming() (ids []sheep.VDIID) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	for _, id := range c.state.vdis.named[""] {
		if c.state.vdis.all[id].vdi.Reclaiming {
			ids = append(ids, id)
		}
	}
	return ids
}

// Head returns the VDI that the clients of a name write to.
func (c *Cluster) Head(name string) (sheep.VDIID, bool) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	for _, id := range c.state.vdis.named[name] { // each flush asks, so this does not allocate
		if c.state.vdis.all[id].isHead() {
			return id, true
		}
	}
	return 0, false
}

// LockOf returns the lock of a VDI as the wire protocol has it. In a cluster that locks, an
// attachment is an exclusive lock. Of the clients of a shared disk it shows a native one, because
// that keeps its own map. The caller owns the result.
func (c *Cluster) LockOf(id sheep.VDIID) sheep.Lock {
	c.mu.RLock()
	defer c.mu.RUnlock()
	st := c.state.vdis.all[id]
	if st == nil {
		return sheep.Lock{State: sheep.Unlocked}
	}
	l := st.lock
	l.Participants = slices.Clone(l.Participants)
	if l.State != sheep.Unlocked || !st.isHead() || c.state.settings.Flags&FlagLocks == 0 {
		return l
	}
	for _, r := range c.state.attachments.of(st.vdi.Name).records {
		if r.state.Holds() && (l.State == sheep.Unlocked || r.client.Kind == sheep.KindNative) {
			l = r.lock()
		}
	}
	return l
}

// TenureOf returns which client has locked a VDI last, and since when.
func (c *Cluster) TenureOf(id sheep.VDIID) sheep.Tenure {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if st := c.state.vdis.all[id]; st != nil {
		return st.tenure
	}
	return sheep.Tenure{}
}

// Owner returns the ownership of a VDI, or false if it has no owner. It does not allocate.
// The result may be ahead of the view and of the node's hooks, so it is no permission to
// write.
func (c *Cluster) Owner(id sheep.VDIID) (Ownership, bool) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	o := c.state.owners[id]
	return o.Ownership, o.Owner != 0
}

// WaitOwner calls ok with the current ownership of a VDI and with later ones. It returns
// the first that ok accepts. The zero Ownership means no owner. It may skip ownerships,
// and fails if ctx or the membership ends first.
func (c *Cluster) WaitOwner(ctx context.Context, id sheep.VDIID, ok func(Ownership) bool) (Ownership, error) {
	for {
		advanced := c.advanced.channel()
		o, _ := c.Owner(id)
		if ok(o) {
			return o, nil
		}
		if err := c.stopReason(); err != nil {
			return o, err
		}
		select {
		case <-advanced:
		case <-ctx.Done():
			return o, context.Cause(ctx)
		}
	}
}

// OpenPlans returns how many plans are being executed or wait for their turn.
func (c *Cluster) OpenPlans() int {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return len(c.state.plans)
}

// Index returns the index of the last entry that this node has applied.
func (c *Cluster) Index() uint64 {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.state.index
}
