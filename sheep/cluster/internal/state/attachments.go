package state

import (
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/base/codec"
	"sheepdog/sheep/cluster/access"
)

// The messages about attachments. Package access decides, and the state lets owners drain.

// gate returns the terms on which a member admits clients.
func (s *state) gate(m *member) access.Gate {
	return access.Gate{Life: m.inc, Node: m.node, Quiet: m.quiet, Locks: s.settings.Flags&FlagLocks != 0}
}

// A ClaimMsg asks for a disk. It is an exception among the messages: a final claim that fails
// records the refusal.
type ClaimMsg struct{ access.Claim }

func (ClaimMsg) kind() messageKind { return kindClaim }
func (ClaimMsg) level() Level      { return LevelAttachments }

func (m ClaimMsg) append(b []byte) []byte {
	b = m.Writer.Append(codec.AppendString(b, m.Disk))
	return codec.AppendBool(le.AppendUint64(codec.AppendBool(b, m.Lock), m.Overdue), m.Final)
}

func decodeClaim(d *decoder) Message {
	return ClaimMsg{access.Claim{Disk: d.Text(), Writer: access.DecodeWriter(d.Decoder), Lock: d.Bool(), Overdue: d.U64(), Final: d.Bool()}}
}

func (m ClaimMsg) apply(s *state, from *member, e *Entry, fx *Effects) error {
	if err := s.serves(m.Disk); err != nil {
		return err
	}
	at, heads := s.gate(from), s.vdis.heads(m.Disk)
	at.Targets = slices.ContainsFunc(heads, func(st *vdiState) bool { return st.lock.State == sheep.Shared })
	at.Internal = slices.ContainsFunc(heads, (*vdiState).internal)
	grant, err := s.attachments.Claim(m.Claim, at, access.Step{Index: e.Index, Time: e.Time})
	if err != nil {
		return err
	}
	s.fence(m.Disk, grant.Fence, from, fx)
	for _, st := range heads {
		if grant.Alone && (grant.Token == 0 || grant.Token != st.tenure.Writer || st.tenure.Since == 0) {
			st.tenure = sheep.Tenure{Writer: grant.Token, Since: e.Time}
		}
	}
	return nil
}

func (v *vdiState) internal() bool { return v.vdi.Labels.IsInternal() }

// serves returns nil if the cluster runs and has a disk or a snapshot of the name.
func (s *state) serves(name string) error {
	if err := s.serving(); err != nil {
		return err
	}
	if !s.vdis.exists(name) {
		return sheep.ErrNoVDI
	}
	return nil
}

// fence carries out the fence of a step that the member has proposed.
func (s *state) fence(disk string, f access.Fence, proposer *member, fx *Effects) {
	for _, st := range s.vdis.heads(disk) {
		switch f {
		case access.Drain:
			s.fenceVDI(st.vdi.ID, nil, fx)
		case access.Move:
			s.fenceVDI(st.vdi.ID, proposer, fx)
		}
	}
}

// fenceVDI lets the owner of a VDI drain. Then next owns the VDI. If next is nil, the owner stays.
func (s *state) fenceVDI(vid sheep.VDIID, next *member, fx *Effects) {
	fx.Fenced = append(fx.Fenced, vid)
	o := s.owners[vid]
	if o.onlyPlans {
		o.onlyPlans = false // the drain must not be called off any more
		s.setOwner(vid, o, fx)
	}
	if o.Owner == 0 || o.prev != 0 || o.Plan {
		return // nothing is admitted now
	}
	if next == nil {
		next = s.member(o.Owner)
	}
	s.grant(vid, next, false, fx)
}

// SightingMsg says what the proposer has seen of a client.
type SightingMsg struct {
	Disk   string
	Writer access.Writer
	Seen   access.Sighting
}

func (SightingMsg) kind() messageKind { return kindSighting }
func (SightingMsg) level() Level      { return LevelAttachments }

func (m SightingMsg) append(b []byte) []byte {
	return append(m.Writer.Append(codec.AppendString(b, m.Disk)), byte(m.Seen))
}

func (m SightingMsg) apply(s *state, from *member, _ *Entry, fx *Effects) error {
	s.fence(m.Disk, s.attachments.Sight(m.Disk, &m.Writer, m.Seen, s.gate(from), s.index), from, fx)
	if m.Seen == access.Exited && !s.vdis.exists(m.Disk) {
		s.attachments.Prune(m.Disk, s.index)
	}
	return nil
}

// ToldMsg says that a client has heard of the write losses up to an index, or had no part in them.
type ToldMsg struct {
	Disk   string
	Writer access.Writer
	Loss   uint64
}

func (ToldMsg) kind() messageKind { return kindTold }
func (ToldMsg) level() Level      { return LevelAttachments }

func (m ToldMsg) append(b []byte) []byte {
	return le.AppendUint64(m.Writer.Append(codec.AppendString(b, m.Disk)), m.Loss)
}

func (m ToldMsg) apply(s *state, from *member, _ *Entry, _ *Effects) error {
	s.attachments.Tell(m.Disk, &m.Writer, m.Loss, s.gate(from), s.index)
	return nil
}

// AccessMsg carries an operator's order.
type AccessMsg struct {
	Disk   string
	Order  sheep.AccessOrder
	Holder string
}

func (AccessMsg) kind() messageKind { return kindAccess }
func (AccessMsg) level() Level      { return LevelAttachments }

func (m AccessMsg) append(b []byte) []byte {
	return codec.AppendString(append(codec.AppendString(b, m.Disk), byte(m.Order)), m.Holder)
}

func (m AccessMsg) apply(s *state, from *member, e *Entry, fx *Effects) error {
	if err := s.serves(m.Disk); err != nil {
		return err
	}
	fence, err := s.attachments.Obey(access.Order{Disk: m.Disk, Order: m.Order, Holder: m.Holder}, access.Step{Index: e.Index, Time: e.Time})
	if err != nil {
		return err
	}
	s.fence(m.Disk, fence, from, fx)
	if m.Order == sheep.OrderShare {
		for _, st := range s.vdis.heads(m.Disk) {
			st.tenure.Since = 0 // anybody may write
		}
	}
	return nil
}

// offerAttachmentsMsg carries a part of the table that a store has kept.
type offerAttachmentsMsg struct{ part access.Table }

func (offerAttachmentsMsg) kind() messageKind        { return kindOfferAttachments }
func (m offerAttachmentsMsg) append(b []byte) []byte { return m.part.Append(b) }

// apply also raises the level, which a new log does not know: the table proves that the cluster
// had it. A member of level 2 ignores the message, so all others do, too.
func (m offerAttachmentsMsg) apply(s *state, _ *member, _ *Entry, fx *Effects) error {
	if LevelAttachments.exceeds(s.members) {
		return sheep.ErrVersion
	}
	if s.attachments.Accept(m.part, s.index) {
		s.setLevel(max(s.level, LevelAttachments))
		fx.View = true
	}
	return nil
}
