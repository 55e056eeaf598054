package cluster

import (
	"context"
	"fmt"
	"slices"

	"sheepdog/sheep"
)

// A WriteLoss says that deferred writes to a VDI may have been lost with nodes that
// have died. Whoever flushes the VDI next is to be told.
type WriteLoss struct {
	Since        uint64 // the index of the entry that raised it; 0 if there is none
	Unverifiable bool   // the owner, which knew the holders of the writes, has died too
}

// A node that restarts cannot tell that it has lost deferred writes. But the log has seen
// the deaths. An unflushed write lives in min(copies, zones) zones, or in one fewer (at
// least two) while a holder was still fetching the object. If that many zones have lost a
// node since the write's epoch began, the log records a possible loss.
//
// The owner of the VDI knows which nodes answered its writes. Its next flush clears or
// confirms the loss. If the owner has died too, the loss is unverifiable. Deaths no longer
// count once all copies are up to date and durable.

// A death is the latest loss of a node that stores data in a zone.
type death struct {
	zone  sheep.ZoneID
	index uint64 // of its entry
}

// A span tells of the epochs that had as many zones as it.
type span struct {
	zones int
	since uint64 // the entry that began the first of them
}

// recordDeath takes note of a member that died: of what it has stored and what it
// has owned.
func (s *state) recordDeath(gone *member) {
	if s.status == Shutdown {
		return
	}
	if gone.node.VNodes > 0 && !gone.durable {
		s.deaths = slices.DeleteFunc(s.deaths, func(d death) bool { return d.zone == gone.node.Zone })
		s.deaths = append(s.deaths, death{gone.node.Zone, s.index})
	}
	for id, st := range s.vdis.all {
		o := s.owners[id]
		if o.prev == gone.inc || o.Owner == gone.inc && !o.Plan {
			st.orphaned = true
			st.loss.Unverifiable = st.loss.Since != 0
		}
		if (st.orphaned || o.Owner != 0) && s.mayLack(st.vdi.Policy) {
			st.loss = WriteLoss{Since: s.index, Unverifiable: st.orphaned}
		}
	}
}

// mayLack reports whether all copies of a write to a VDI with the policy may
// have been on nodes that died since.
func (s *state) mayLack(p sheep.Policy) bool {
	fatal := int(p.Copies)
	if p.Erasure() {
		fatal = int(p.Parity) + 1
	}
	lacking := 0 // holders of a write that may not have taken it, and are in no zone that lost a node
	if s.moved && !p.Erasure() {
		lacking = 1
	}
	return slices.ContainsFunc(s.spans, func(e span) bool {
		dead := 0
		for _, d := range s.deaths {
			if d.index > e.since {
				dead++
			}
		}
		copies := min(fatal, e.zones)
		return dead >= max(copies-lacking, min(copies, 2))
	})
}

// noteMoves takes note of objects that move in the epoch which is about to begin,
// to a node that does not replace one which was lost.
func (s *state) noteMoves(next []sheep.Node) {
	for _, n := range next {
		i := slices.IndexFunc(s.nodes, func(o sheep.Node) bool { return o.Is(n) && o.Addr == n.Addr })
		switch {
		case i >= 0 && s.nodes[i].VNodes == n.VNodes && s.nodes[i].Zone == n.Zone:
		case i < 0 && n.VNodes == 0:
		case i < 0 && slices.ContainsFunc(s.deaths, func(d death) bool { return d.zone == n.Zone }):
		default:
			s.moved = true
		}
	}
}

// markHealed takes note that every copy is current and durable.
func (s *state) markHealed() {
	s.healed = s.epoch
	s.healing.absences = nil // nothing depends on them
	s.deaths, s.spans, s.moved = nil, nil, false
	s.noteZones()
	for _, st := range s.vdis.all {
		st.orphaned = false
	}
}

// noteZones takes note of the zones of the present epoch.
func (s *state) noteZones() {
	seen := make(map[sheep.ZoneID]bool)
	for _, n := range s.nodes {
		if n.VNodes > 0 {
			seen[n.Zone] = true
		}
	}
	if len(seen) > 0 && !slices.ContainsFunc(s.spans, func(e span) bool { return e.zones == len(seen) }) {
		s.spans = append(s.spans, span{len(seen), s.index})
	}
}

// moveLosses hands the possible loss of a head that became a snapshot to the head
// that follows it: there its clients go on, and flush.
func (t *vdiTable) moveLosses(changes []VDIChange) {
	for _, c := range changes {
		st := t.all[c.VDI.ID]
		if st == nil || !st.vdi.Snapshot || !st.orphaned && st.loss.Since == 0 {
			continue
		}
		if head := t.successor(c.VDI.Name, changes); head != nil {
			head.orphaned, head.loss = st.orphaned, st.loss
			st.orphaned, st.loss = false, WriteLoss{}
		}
	}
}

// lossMsg records a write loss of a VDI, or acknowledges the one of entry since.
type lossMsg struct {
	vid   sheep.VDIID
	since uint64 // 0 to raise one
}

func (lossMsg) kind() messageKind        { return kindLoss }
func (m lossMsg) append(b []byte) []byte { return le.AppendUint64(appendVID(b, m.vid), m.since) }

func (m lossMsg) apply(s *state, _ *member, _ *Entry, _ *effects) error {
	st := s.vdis.all[m.vid]
	switch {
	case st == nil:
		return sheep.ErrNoVDI
	case m.since == 0:
		st.loss = WriteLoss{Since: s.index, Unverifiable: true}
	case st.loss.Since == m.since:
		st.loss = WriteLoss{}
	}
	return nil
}

// PossibleLoss returns whether deferred writes to a VDI may be lost and nobody
// has been told. It is cheap.
func (c *Cluster) PossibleLoss(id sheep.VDIID) WriteLoss {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if st := c.state.vdis.all[id]; st != nil {
		return st.loss
	}
	return WriteLoss{}
}

// ReportLoss says that deferred writes to a VDI were lost, and that this node
// has nobody to tell.
func (c *Cluster) ReportLoss(ctx context.Context, id sheep.VDIID) error {
	return c.command(ctx, fmt.Sprintf("tell that writes to VDI %v were lost", id), lossMsg{vid: id})
}

// AckLoss says that a client has been told what d is about, or that nothing
// was lost. It does nothing if d is not the latest loss.
func (c *Cluster) AckLoss(ctx context.Context, id sheep.VDIID, d WriteLoss) error {
	return c.command(ctx, fmt.Sprintf("acknowledge the write loss of VDI %v", id), lossMsg{id, d.Since})
}
