package state

import (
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

// OpenTicketMsg opens a ticket for the proposer's ownership.
type OpenTicketMsg struct {
	VDI        sheep.VDIID
	ID         sheep.Ticket
	Generation sheep.Generation
}

func (OpenTicketMsg) kind() messageKind { return kindOpenTicket }

func (m OpenTicketMsg) append(b []byte) []byte {
	return le.AppendUint64(le.AppendUint64(appendVID(b, m.VDI), uint64(m.ID)), uint64(m.Generation))
}

func (m OpenTicketMsg) apply(s *state, from *member, _ *Entry, _ *Effects) error {
	st := s.vdis.all[m.VDI]
	if st == nil {
		return sheep.ErrNoVDI
	}
	if err := s.owns(from, m.VDI, m.Generation); err != nil {
		return err
	}
	st.ticket = ticket{id: m.ID, generation: m.Generation}
	return nil
}

// CloseTicketMsg closes a ticket, if that is open.
type CloseTicketMsg struct {
	VDI       sheep.VDIID
	ID        sheep.Ticket
	Recovered bool
}

func (CloseTicketMsg) kind() messageKind { return kindCloseTicket }

func (m CloseTicketMsg) append(b []byte) []byte {
	return codec.AppendBool(le.AppendUint64(appendVID(b, m.VDI), uint64(m.ID)), m.Recovered)
}

func (m CloseTicketMsg) apply(s *state, _ *member, _ *Entry, _ *Effects) error {
	st := s.vdis.all[m.VDI]
	if st == nil || st.ticket.id != m.ID || st.ticket.generation == 0 {
		return nil
	}
	if m.Recovered && st.loss.Since == st.ticket.lostAt {
		st.loss = st.ticket.earlier
		s.lostInCache.set(m.VDI, st.loss.Since != 0)
	}
	st.ticket, st.loss.Resumable = ticket{id: m.ID}, false
	return nil
}

// ResumeTicketMsg gives the proposer the VDI and the ticket of a dead owner.
type ResumeTicketMsg struct {
	VDI sheep.VDIID
	ID  sheep.Ticket
}

func (ResumeTicketMsg) kind() messageKind { return kindResumeTicket }

func (m ResumeTicketMsg) append(b []byte) []byte {
	return le.AppendUint64(appendVID(b, m.VDI), uint64(m.ID))
}

func (m ResumeTicketMsg) apply(s *state, from *member, _ *Entry, fx *Effects) error {
	st := s.vdis.all[m.VDI]
	switch {
	case s.status == Wait:
		return s.serving()
	case st == nil:
		return sheep.ErrNoVDI
	case st.ticket.id == 0 && s.owners[m.VDI].Owner == 0 && st.loss.Since == 0:
		return sheep.ErrNoTicket
	case st.ticket.id != m.ID || st.ticket.generation != 0 || !st.loss.Resumable:
		return sheep.ErrStaleOwner
	}
	s.grant(m.VDI, from, false, fx)
	fx.Reply.Ownership = s.owners[m.VDI].Ownership
	st.ticket.generation = fx.Reply.Ownership.Generation
	st.loss.Resumable = true // until the ticket closes, no gateway may read past the new owner
	return nil
}
