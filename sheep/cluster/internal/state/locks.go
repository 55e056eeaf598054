package state

import (
	"fmt"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/base/codec"
)

// Messages about the VDI locks of the wire protocol. A lock belongs to the gateway that asked.
// The locks are those of snapshots, and the shared locks of iSCSI targets. The exclusive lock
// of a head is an attachment, from feature level 3 on.

// maxParticipants bounds the gateways that share a lock.
const maxParticipants = 31

// LockMsg locks a VDI for the proposer's gateway. A lock is no ownership: it says which
// client may use a disk, and an ownership says which gateway orders the writes. In a
// cluster without locks the message succeeds and records nothing.
type LockMsg struct {
	VDI     sheep.VDIID
	Shared  bool
	Bound   bool // the exclusive lock ends with the gateway's incarnation
	Session uint64
	Client  sheep.Client
	Writer  uint64
}

func (LockMsg) kind() messageKind { return kindLock }

func (m LockMsg) append(b []byte) []byte {
	b = codec.AppendBool(codec.AppendBool(appendVID(b, m.VDI), m.Shared), m.Bound)
	if !m.named() {
		return b
	}
	b = appendClient(le.AppendUint64(b, m.Session), m.Client)
	if m.Writer == 0 {
		return b
	}
	return le.AppendUint64(b, m.Writer)
}

// named reports whether m names the lock's holder. Messages of older daemons do not.
func (m LockMsg) named() bool { return m.Session != 0 || m.Client != (sheep.Client{}) }

func decodeLock(d *decoder) Message {
	m := LockMsg{VDI: d.vid(), Shared: d.Bool(), Bound: d.Bool()}
	if d.Len() > 0 {
		m.Session, m.Client = d.U64(), d.client()
		d.FailIf(!m.named())
	}
	if d.Len() > 0 {
		m.Writer = d.U64()
		d.FailIf(m.Writer == 0)
	}
	return m
}

func appendClient(b []byte, c sheep.Client) []byte {
	return codec.AppendString(codec.AppendString(b, c.Kind), c.Addr)
}

func (d *decoder) client() sheep.Client { return sheep.Client{Kind: d.Text(), Addr: d.Text()} }

func (m LockMsg) apply(s *state, from *member, e *Entry, fx *Effects) error {
	if err := s.serving(); err != nil {
		return err
	}
	st := s.vdis.all[m.VDI]
	switch {
	case st == nil:
		return sheep.ErrNoVDI
	case s.settings.Flags&FlagLocks == 0:
		return nil
	case s.level < LevelAttachments || !st.isHead():
	case !m.Shared:
		return sheep.ErrAgain // the proposer has to claim the disk instead
	case s.attachments.Exclusive(st.vdi.Name):
		return sheep.ErrVDILocked
	}
	if st.lock.State == sheep.Exclusive && !s.isPresent(st.lock.Owner) {
		s.endLock(m.VDI, fx) // its client has lost the disk with its gateway
	}
	if m.isFailover(st.lock, from.node) {
		s.endLock(m.VDI, fx)
	}
	if st.lock.State == sheep.Unlocked && (m.Writer == 0 || m.Writer != st.tenure.Writer || st.tenure.Since == 0) {
		st.tenure = sheep.Tenure{Writer: m.Writer, Since: e.Time}
	}
	holder := sheep.Holder{Client: m.Client, Since: codec.UnixTime(e.Time)}
	switch {
	case m.Shared:
		return st.share(from.node, holder)
	case st.lock.State != sheep.Unlocked:
		return sheep.ErrVDILocked
	}
	st.lock = sheep.Lock{State: sheep.Exclusive, Owner: from.node, Holder: holder}
	if m.Bound {
		st.lock.Life, st.lock.Session = from.inc, m.Session
	}
	return nil
}

// endLock releases the exclusive lock of a VDI. The former holder may have writes in
// flight. So the VDI's owner gets a new generation: it drains those writes before any
// other request, and refuses later ones.
func (s *state) endLock(vid sheep.VDIID, fx *Effects) {
	s.vdis.all[vid].lock = sheep.Lock{State: sheep.Unlocked}
	s.fenceVDI(vid, nil, fx)
}

// isPresent reports whether a member has the address of n.
func (s *state) isPresent(n sheep.Node) bool {
	return slices.ContainsFunc(s.members, func(m *member) bool { return m.node.Addr == n.Addr })
}

// share adds a participant to a shared lock. The first one may change the inode at once. A
// later one must read the inode again if any participant may have changed it.
func (v *vdiState) share(n sheep.Node, h sheep.Holder) error {
	if v.lock.State == sheep.Unlocked {
		v.lock = sheep.Lock{
			State:        sheep.Shared,
			Participants: []sheep.Participant{{Node: n, State: sheep.ShareModified, Holder: h}},
		}
		return nil
	}
	if v.lock.State != sheep.Shared || len(v.lock.Participants) >= maxParticipants || v.participant(n) != nil {
		return sheep.ErrVDILocked
	}
	state := sheep.ShareShared
	if slices.ContainsFunc(v.lock.Participants, func(p sheep.Participant) bool { return p.State == sheep.ShareModified }) {
		state = sheep.ShareInvalidated
	}
	v.lock.Participants = append(v.lock.Participants, sheep.Participant{Node: n, State: state, Holder: h})
	return nil
}

// participant returns the entry of the gateway n, or nil.
func (v *vdiState) participant(n sheep.Node) *sheep.Participant {
	for i := range v.lock.Participants {
		if p := &v.lock.Participants[i]; p.Node.Addr == n.Addr {
			return p
		}
	}
	return nil
}

// leaveShare takes a gateway off a shared lock, and frees the lock if it was
// the last.
func (v *vdiState) leaveShare(n sheep.Node) {
	if v.lock.State != sheep.Shared {
		return
	}
	v.lock.Participants = slices.DeleteFunc(v.lock.Participants, func(p sheep.Participant) bool {
		return p.Node.Addr == n.Addr
	})
	if len(v.lock.Participants) == 0 {
		v.lock = sheep.Lock{State: sheep.Unlocked}
	}
}

// moveLocks unlocks deleted VDIs, and moves the exclusive lock of a new snapshot to the
// new head. The holder continues on the head and will release the lock there. Shared locks
// do not move: their participants look the head up and lock it again.
func (t *vdiTable) moveLocks(changes []sheep.VDIChange) {
	for _, c := range changes {
		st := t.all[c.VDI.ID]
		switch {
		case st == nil:
		case st.vdi.Deleted:
			st.lock = sheep.Lock{State: sheep.Unlocked}
		case st.vdi.Snapshot:
			head := t.successor(c.VDI.Name, changes)
			if head != nil && st.tenure != (sheep.Tenure{}) {
				head.tenure, st.tenure = st.tenure, sheep.Tenure{}
			}
			if head != nil && st.lock.State == sheep.Exclusive {
				head.lock = st.lock
				st.lock = sheep.Lock{State: sheep.Unlocked}
			}
		}
	}
}

// successor returns the head with the name among changes, or nil. A rename makes none.
func (t *vdiTable) successor(name string, changes []sheep.VDIChange) *vdiState {
	i := slices.IndexFunc(changes, func(h sheep.VDIChange) bool {
		return h.VDI.Name == name && !h.VDI.Snapshot && !h.VDI.Deleted && !h.Drop && h.RenamedFrom == ""
	})
	if i < 0 {
		return nil
	}
	return t.all[changes[i].VDI.ID]
}

// unlockGone removes a departed member from all shared locks, and releases the exclusive
// locks that are bound to its incarnation. Its other locks stay, because QEMU reconnects
// to a restarted gateway without locking again. While the gateway is absent, any client
// may take them.
func (s *state) unlockGone(m *member, fx *Effects) {
	for _, v := range s.vdis.all {
		v.leaveShare(m.node)
	}
	s.endLocks(func(l *sheep.Lock) bool { return l.Life == m.inc }, fx)
}

// endLocks ends the exclusive locks that match, in the order of their VDIs.
func (s *state) endLocks(match func(*sheep.Lock) bool, fx *Effects) {
	for _, vid := range s.vdis.sorted() {
		if l := &s.vdis.all[vid].lock; l.State == sheep.Exclusive && match(l) {
			s.endLock(vid, fx)
		}
	}
}

// UnlockMsg releases an exclusive lock of any holder, or the share of node. It leaves a
// lock of the other kind alone.
type UnlockMsg struct {
	VDI    sheep.VDIID
	Shared bool
	Node   sheep.Node
}

func (UnlockMsg) kind() messageKind { return kindUnlock }

func (m UnlockMsg) append(b []byte) []byte {
	b = codec.AppendBool(appendVID(b, m.VDI), m.Shared)
	return codec.AppendNode(b, m.Node)
}

func (m UnlockMsg) apply(s *state, _ *member, _ *Entry, fx *Effects) error {
	st := s.vdis.all[m.VDI]
	switch {
	case st == nil:
	case m.Shared:
		st.leaveShare(m.Node)
	case st.lock.State == sheep.Exclusive:
		s.endLock(m.VDI, fx)
	}
	return nil
}

// EndSessionMsg releases all exclusive locks of one session of the proposer.
type EndSessionMsg struct{ Session uint64 }

func (EndSessionMsg) kind() messageKind        { return kindEndSession }
func (m EndSessionMsg) append(b []byte) []byte { return le.AppendUint64(b, m.Session) }

func (m EndSessionMsg) apply(s *state, from *member, _ *Entry, fx *Effects) error {
	if m.Session == 0 {
		return fmt.Errorf("%w: session 0", sheep.ErrInvalid)
	}
	s.endLocks(func(l *sheep.Lock) bool { return l.Life == from.inc && l.Session == m.Session }, fx)
	return nil
}

// CoherenceMsg says that the proposer's gateway changed the inode of a shared VDI, or with
// validate that it has read the current one. The states are those of an MSI cache
// protocol. A change invalidates all other participants, and a validation ends the
// modified state of the last writer.
type CoherenceMsg struct {
	VDI      sheep.VDIID
	Validate bool
}

func (CoherenceMsg) kind() messageKind { return kindCoherence }
func (m CoherenceMsg) append(b []byte) []byte {
	return codec.AppendBool(appendVID(b, m.VDI), m.Validate)
}

func (m CoherenceMsg) apply(s *state, from *member, _ *Entry, _ *Effects) error {
	st := s.vdis.all[m.VDI]
	if st == nil {
		return sheep.ErrNoVDI
	}
	self := st.participant(from.node)
	if self == nil {
		return sheep.ErrNoVDI
	}
	if !m.Validate && self.State == sheep.ShareModified {
		return nil
	}
	for i := range st.lock.Participants {
		p := &st.lock.Participants[i]
		switch {
		case !m.Validate:
			p.State = sheep.ShareInvalidated
		case p.State != sheep.ShareInvalidated:
			p.State = sheep.ShareShared
		}
	}
	if m.Validate {
		self.State = sheep.ShareShared
	} else {
		self.State = sheep.ShareModified
	}
	return nil
}
