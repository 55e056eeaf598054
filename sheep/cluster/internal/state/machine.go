// Package state is the replicated state machine of a cluster: the members, the epoch and its
// nodes, the table of VDIs with their owners and locks, and the queue of plans.
//
// The state is a pure function of the log's entries, without clock, network or disk. A member
// proposes a message, and every member applies it to its own Machine. Apply returns the Effects,
// which package cluster carries out.
//
// An entry records a decision. It never proves that a node has acted on it. So a new ownership is
// Draining until the previous owner has logged that it is done.
package state

import (
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/base/codec"
	"sheepdog/sheep/cluster/access"
	"sheepdog/sheep/cluster/internal/lineage"
)

// A Machine is one node's copy of the state. Only Apply changes it. The other methods may run side
// by side, and return copies unless they say otherwise.
type Machine struct{ s *state }

// NewMachine returns the state before the first entry.
func NewMachine() *Machine { return &Machine{newState()} }

// Restore returns the state of a snapshot, taken after the entry with the index. An empty
// snapshot is the state before the first entry.
func Restore(index uint64, snapshot []byte) (*Machine, error) {
	s := newState()
	if len(snapshot) > 0 {
		var err error
		if s, err = restoreState(snapshot); err != nil {
			return nil, err
		}
	}
	s.index = index
	return &Machine{s}, nil
}

// Apply applies the next entry.
func (mc *Machine) Apply(e Entry) Effects { return mc.s.apply(e) }

// Snapshot encodes the state. Equal states give equal bytes.
func (mc *Machine) Snapshot() []byte { return mc.s.marshal() }

// Index returns the index of the last entry.
func (mc *Machine) Index() uint64 { return mc.s.index }

// InStep reports whether the last entry had More.
func (mc *Machine) InStep() bool { return mc.s.inStep }

// Member returns the node of a member.
func (mc *Machine) Member(inc sheep.Incarnation) (sheep.Node, bool) {
	if m := mc.s.member(inc); m != nil {
		return m.node, true
	}
	return sheep.Node{}, false
}

// Ready reports whether all members have contributed their VDIs.
func (mc *Machine) Ready() bool { return mc.s.ready() }

// MayStart reports whether a StartMsg would start the cluster, and how many members it has.
func (mc *Machine) MayStart() (ok bool, members int) {
	return mc.s.mayStartWithoutMissing(), len(mc.s.members)
}

// Lineage returns the lineage that a member has to keep. It is empty before the cluster has started.
func (mc *Machine) Lineage(inc sheep.Incarnation) lineage.Lineage {
	if !mc.s.started || mc.s.member(inc) == nil {
		return lineage.Lineage{}
	}
	return mc.s.lineage.Clone()
}

// Locking reports whether the cluster lets one client at a time have a disk.
func (mc *Machine) Locking() bool { return mc.s.settings.Flags&FlagLocks != 0 }

// Attachments returns the table itself. The caller must not change it.
func (mc *Machine) Attachments() *access.Table { return &mc.s.attachments }

// Judge implements cluster.Attachments.Judge.
func (mc *Machine) Judge(id sheep.VDIID, w *access.Writer, at access.Gate, claimed bool) error {
	switch st := mc.s.vdis.all[id]; {
	case st == nil || !st.isHead():
		return nil
	case mc.s.level < LevelAttachments:
		return mc.s.judgeLock(st, w, at)
	default:
		at.Internal = st.internal()
		return mc.s.attachments.Judge(st.vdi.Name, w, at, claimed)
	}
}

// Protected reports whether the VDI is the head of a volume that no client may change.
func (mc *Machine) Protected(id sheep.VDIID) bool {
	st := mc.s.vdis.all[id]
	return st != nil && st.isHead() && (st.internal() || mc.s.attachments.ReadOnly(st.vdi.Name))
}

// Ownerships returns all ownerships, for a node that has just joined. For a VDI in hand-over it
// names the previous owner first, because that gateway still writes.
func (mc *Machine) Ownerships() (owned []OwnerChange) {
	for _, vid := range mc.s.owners.where(func(owner) bool { return true }) {
		o, before := mc.s.owners[vid], Ownership{}
		if m := mc.s.member(o.prev); m != nil {
			before = Ownership{Owner: m.inc, Node: m.node, Generation: o.prevGen}
			owned = append(owned, OwnerChange{VDI: vid, New: before})
		}
		owned = append(owned, OwnerChange{vid, before, o.Ownership})
	}
	return owned
}

// PlanCount returns how many plans are open or wait for their turn.
func (mc *Machine) PlanCount() int { return len(mc.s.plans) }

// Turns returns the turns of the open plans.
func (mc *Machine) Turns() (turns []Assignment) {
	for _, p := range mc.s.plans.open() {
		turns = append(turns, p.turn())
	}
	return turns
}

// Progress is what the log knows of an open plan. cluster.Turn describes the fields.
type Progress struct {
	Scope            sheep.Scope
	Committed        bool
	Frozen, Reserved []sheep.VDIID
}

// Progress returns the progress of a plan, if that is open and inc is its executor.
func (mc *Machine) Progress(inc sheep.Incarnation, index uint64) (Progress, error) {
	p, err := mc.s.plans.turnOf(inc, index)
	if err != nil {
		return Progress{}, err
	}
	reserved := slices.DeleteFunc(mc.s.owners.frozen(), func(vid sheep.VDIID) bool { return slices.Contains(p.frozen, vid) })
	return Progress{p.scope, p.committed, slices.Clone(p.frozen), reserved}, nil
}

// Owner implements cluster.Owners.Owner.
func (mc *Machine) Owner(id sheep.VDIID) (Ownership, bool) {
	o := mc.s.owners[id]
	return o.Ownership, o.Owner != 0
}

// PossibleLoss implements cluster.Losses.PossibleLoss.
func (mc *Machine) PossibleLoss(id sheep.VDIID) WriteLoss {
	if st := mc.s.vdis.all[id]; st != nil {
		return st.loss
	}
	return WriteLoss{}
}

// HasOpenTicket implements cluster.Losses.HasOpenTicket.
func (mc *Machine) HasOpenTicket(vid sheep.VDIID) bool {
	st := mc.s.vdis.all[vid]
	return st != nil && st.ticket.generation != 0
}

// LockOf implements cluster.Locks.LockOf.
func (mc *Machine) LockOf(id sheep.VDIID) sheep.Lock {
	st := mc.s.vdis.all[id]
	if st == nil {
		return sheep.Lock{State: sheep.Unlocked}
	}
	l := st.lock
	l.Participants = slices.Clone(l.Participants)
	if l.State != sheep.Unlocked || !st.isHead() || mc.s.settings.Flags&FlagLocks == 0 {
		return l
	}
	return mc.s.attachments.LockOf(st.vdi.Name)
}

// TenureOf implements cluster.Locks.TenureOf.
func (mc *Machine) TenureOf(id sheep.VDIID) sheep.Tenure {
	if st := mc.s.vdis.all[id]; st != nil {
		return st.tenure
	}
	return sheep.Tenure{}
}

// VDIs implements cluster.VDITable.VDIs.
func (mc *Machine) VDIs() []sheep.VDI {
	ids := mc.s.vdis.sorted()
	vdis := make([]sheep.VDI, len(ids))
	for i, id := range ids {
		vdis[i] = mc.s.vdis.all[id].vdi
	}
	return vdis
}

// VDIsNamed implements cluster.VDITable.VDIsNamed.
func (mc *Machine) VDIsNamed(name string) []sheep.VDI {
	ids := mc.s.vdis.named[name]
	vdis := make([]sheep.VDI, len(ids))
	for i, id := range ids {
		vdis[i] = mc.s.vdis.all[id].vdi
	}
	return vdis
}

// Head implements cluster.VDITable.Head.
func (mc *Machine) Head(name string) (sheep.VDIID, bool) {
	for _, id := range mc.s.vdis.named[name] { // each flush asks, so this does not allocate
		if mc.s.vdis.all[id].isHead() {
			return id, true
		}
	}
	return 0, false
}

// UsedBitmap implements cluster.VDITable.UsedBitmap.
func (mc *Machine) UsedBitmap() []byte {
	return mc.s.vdis.bitmap(func(st *vdiState) bool { return st.used })
}

// DeletedBitmap implements cluster.VDITable.DeletedBitmap.
func (mc *Machine) DeletedBitmap() []byte {
	return mc.s.vdis.bitmap(func(st *vdiState) bool { return st.vdi.Deleted })
}

// Reclaiming implements cluster.VDITable.Reclaiming.
func (mc *Machine) Reclaiming() (ids []sheep.VDIID) {
	for _, id := range mc.s.vdis.named[""] {
		if mc.s.vdis.all[id].vdi.Reclaiming {
			ids = append(ids, id)
		}
	}
	return ids
}

// UnknownVDICopies implements cluster.VDITable.UnknownVDICopies.
func (mc *Machine) UnknownVDICopies() (copies int) {
	return mc.s.unknownVDICopies()
}

// QueuedPlans implements cluster.Plans.Queued for a member.
func (mc *Machine) QueuedPlans(proposer sheep.Incarnation) (queued []QueuedPlan) {
	mc.s.blockers(func(p, blocker *plan) {
		if p.proposer != proposer || !p.scoped() {
			return
		}
		q := QueuedPlan{Kind: p.kind, Scope: p.scope, Since: codec.UnixTime(p.since)}
		if blocker != nil {
			q.Behind = blocker.scope
		}
		queued = append(queued, q)
	})
	return queued
}

// VDI implements cluster.Cluster.VDI.
func (mc *Machine) VDI(id sheep.VDIID) (sheep.VDI, bool) {
	st := mc.s.vdis.all[id]
	if st == nil {
		return sheep.VDI{}, false
	}
	return st.vdi, true
}
