package cluster

import (
	"context"
	"fmt"

	"sheepdog/sheep"
	"sheepdog/sheep/base/codec"
)

// A ticket says that the owner of a VDI may have writes that only its object cache holds.
// If that ownership ends while the ticket is open, the log records a write loss. After the
// owner's death the loss is resumable until somebody else gets the VDI or hears of the loss.
type ticket struct {
	id         sheep.Ticket     // the latest one; it stays after it is closed
	generation sheep.Generation // of the ownership that has it open; 0 if none has
	lostAt     uint64           // the entry that has recorded its write loss
	earlier    WriteLoss        // the loss that this entry has replaced
}

func appendTicket(b []byte, t ticket) []byte {
	b = le.AppendUint64(le.AppendUint64(b, uint64(t.id)), uint64(t.generation))
	b = le.AppendUint64(le.AppendUint64(b, t.lostAt), t.earlier.Since)
	return codec.AppendBool(b, t.earlier.Unverifiable)
}

func (d *decoder) ticket() ticket {
	return ticket{
		id: sheep.Ticket(d.U64()), generation: sheep.Generation(d.U64()), lostAt: d.U64(),
		earlier: WriteLoss{Since: d.U64(), Unverifiable: d.Bool()},
	}
}

// followOwner applies the new owner o of a VDI to its ticket.
func (s *state) followOwner(vid sheep.VDIID, o owner) {
	st := s.vdis.all[vid]
	if st == nil {
		return
	}
	if t := &st.ticket; t.generation != 0 && t.generation != o.Generation && t.generation != o.prevGen {
		t.generation, t.lostAt, t.earlier = 0, s.index, st.loss
		st.loss = WriteLoss{Since: s.index, Unverifiable: true, Resumable: true}
		s.lostInCache.set(vid, true)
	}
	if o.Owner != 0 {
		st.loss.Resumable = false
	}
}

// restoreLoss raises a cache's write loss again after all members have left. The client may
// have outlived them, and no store knows of the loss.
func (s *state) restoreLoss(vid sheep.VDIID) {
	if st := s.vdis.all[vid]; st.loss.Since == 0 && s.lostInCache.has(vid) {
		st.loss = WriteLoss{Since: s.index, Unverifiable: true}
	}
}

// openTicketMsg opens a ticket for the proposer's ownership.
type openTicketMsg struct {
	vid sheep.VDIID
	id  sheep.Ticket
	gen sheep.Generation
}

func (openTicketMsg) kind() messageKind { return kindOpenTicket }

func (m openTicketMsg) append(b []byte) []byte {
	return le.AppendUint64(le.AppendUint64(appendVID(b, m.vid), uint64(m.id)), uint64(m.gen))
}

func (m openTicketMsg) apply(s *state, from *member, _ *Entry, _ *effects) error {
	st := s.vdis.all[m.vid]
	if st == nil {
		return sheep.ErrNoVDI
	}
	if err := s.owns(from, m.vid, m.gen); err != nil {
		return err
	}
	st.ticket = ticket{id: m.id, generation: m.gen}
	return nil
}

// closeTicketMsg closes a ticket, if that is open.
type closeTicketMsg struct {
	vid       sheep.VDIID
	id        sheep.Ticket
	recovered bool
}

func (closeTicketMsg) kind() messageKind { return kindCloseTicket }

func (m closeTicketMsg) append(b []byte) []byte {
	return codec.AppendBool(le.AppendUint64(appendVID(b, m.vid), uint64(m.id)), m.recovered)
}

func (m closeTicketMsg) apply(s *state, _ *member, _ *Entry, _ *effects) error {
	st := s.vdis.all[m.vid]
	if st == nil || st.ticket.id != m.id || st.ticket.generation == 0 {
		return nil
	}
	if m.recovered && st.loss.Since == st.ticket.lostAt {
		st.loss = st.ticket.earlier
		s.lostInCache.set(m.vid, st.loss.Since != 0)
	}
	st.ticket, st.loss.Resumable = ticket{id: m.id}, false
	return nil
}

// resumeTicketMsg gives the proposer the VDI and the ticket of a dead owner.
type resumeTicketMsg struct {
	vid sheep.VDIID
	id  sheep.Ticket
}

func (resumeTicketMsg) kind() messageKind { return kindResumeTicket }

func (m resumeTicketMsg) append(b []byte) []byte {
	return le.AppendUint64(appendVID(b, m.vid), uint64(m.id))
}

func (m resumeTicketMsg) apply(s *state, from *member, _ *Entry, fx *effects) error {
	st := s.vdis.all[m.vid]
	switch {
	case s.status == Wait:
		return s.serving()
	case st == nil:
		return sheep.ErrNoVDI
	case st.ticket.id == 0 && s.owners[m.vid].Owner == 0 && st.loss.Since == 0:
		return sheep.ErrNoTicket
	case st.ticket.id != m.id || st.ticket.generation != 0 || !st.loss.Resumable:
		return sheep.ErrStaleOwner
	}
	s.grant(m.vid, from, false, fx)
	fx.reply.ownership = s.ownership(m.vid)
	st.ticket.generation = fx.reply.ownership.Generation
	st.loss.Resumable = true // until the ticket closes, no gateway may read past the new owner
	return nil
}

// HasOpenTicket reports whether the owner of a VDI may have writes that only its cache holds.
func (c *Cluster) HasOpenTicket(vid sheep.VDIID) bool {
	c.mu.RLock()
	defer c.mu.RUnlock()
	st := c.state.vdis.all[vid]
	return st != nil && st.ticket.generation != 0
}

// OpenTicket says that this node is about to hold back writes to a VDI. The error is
// sheep.ErrStaleOwner unless the node owns the VDI with the generation.
func (c *Cluster) OpenTicket(ctx context.Context, vid sheep.VDIID, t sheep.Ticket, gen sheep.Generation) error {
	return c.command(ctx, fmt.Sprintf("open a ticket for VDI %v", vid), openTicketMsg{vid, t, gen})
}

// CloseTicket says that this node holds back no write of the ticket any more. With
// recovered it withdraws the write loss of a resumed ticket. It may be repeated.
func (c *Cluster) CloseTicket(ctx context.Context, vid sheep.VDIID, t sheep.Ticket, recovered bool) error {
	return c.command(ctx, fmt.Sprintf("close the ticket of VDI %v", vid), closeTicketMsg{vid, t, recovered})
}

// ResumeTicket makes this node the owner of a VDI whose last owner has died with the ticket
// open. The error is sheep.ErrStaleOwner if the VDI has been used since, and
// sheep.ErrNoTicket if this log knows no ticket, owner or write loss of it.
func (c *Cluster) ResumeTicket(ctx context.Context, vid sheep.VDIID, t sheep.Ticket) (sheep.Generation, error) {
	out, err := c.propose(ctx, resumeTicketMsg{vid, t})
	if err != nil {
		return 0, fmt.Errorf("resume the ticket of VDI %v: %w", vid, err)
	}
	return out.ownership.Generation, nil
}
