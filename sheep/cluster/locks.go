package cluster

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

// lockMsg locks a VDI for the proposer's gateway. A lock is no ownership: it says which
// client may use a disk, and an ownership says which gateway orders the writes. In a
// cluster without locks the message succeeds and records nothing.
type lockMsg struct {
	vid     sheep.VDIID
	shared  bool
	bound   bool // the exclusive lock ends with the gateway's incarnation
	session uint64
	client  sheep.Client
	writer  uint64
}

func (lockMsg) kind() messageKind { return kindLock }

func (m lockMsg) append(b []byte) []byte {
	b = codec.AppendBool(codec.AppendBool(appendVID(b, m.vid), m.shared), m.bound)
	if !m.named() {
		return b
	}
	b = appendClient(le.AppendUint64(b, m.session), m.client)
	if m.writer == 0 {
		return b
	}
	return le.AppendUint64(b, m.writer)
}

// named reports whether m names the lock's holder. Messages of older daemons do not.
func (m lockMsg) named() bool { return m.session != 0 || m.client != (sheep.Client{}) }

func decodeLock(d *decoder) message {
	m := lockMsg{vid: d.vid(), shared: d.Bool(), bound: d.Bool()}
	if d.Len() > 0 {
		m.session, m.client = d.U64(), d.client()
		d.FailIf(!m.named())
	}
	if d.Len() > 0 {
		m.writer = d.U64()
		d.FailIf(m.writer == 0)
	}
	return m
}

func appendClient(b []byte, c sheep.Client) []byte {
	return codec.AppendString(codec.AppendString(b, c.Kind), c.Addr)
}

func (d *decoder) client() sheep.Client { return sheep.Client{Kind: d.Text(), Addr: d.Text()} }

func (m lockMsg) apply(s *state, from *member, e *Entry, fx *effects) error {
	if err := s.serving(); err != nil {
		return err
	}
	st := s.vdis.all[m.vid]
	switch {
	case st == nil:
		return sheep.ErrNoVDI
	case s.settings.Flags&FlagLocks == 0:
		return nil
	case s.level < LevelAttachments || !st.isHead():
	case !m.shared:
		return sheep.ErrAgain // the proposer has to claim the disk instead
	case !s.attachments.of(st.vdi.Name).shared && len(s.attachments.of(st.vdi.Name).holders()) > 0:
		return sheep.ErrVDILocked
	}
	if st.lock.State == sheep.Exclusive && !s.isPresent(st.lock.Owner) {
		s.endLock(m.vid, fx) // its client has lost the disk with its gateway
	}
	if m.isFailover(st.lock, from.node) {
		s.endLock(m.vid, fx)
	}
	if st.lock.State == sheep.Unlocked && (m.writer == 0 || m.writer != st.tenure.Writer || st.tenure.Since == 0) {
		st.tenure = sheep.Tenure{Writer: m.writer, Since: e.Time}
	}
	holder := sheep.Holder{Client: m.client, Since: codec.UnixTime(e.Time)}
	switch {
	case m.shared:
		return st.share(from.node, holder)
	case st.lock.State != sheep.Unlocked:
		return sheep.ErrVDILocked
	}
	st.lock = sheep.Lock{State: sheep.Exclusive, Owner: from.node, Holder: holder}
	if m.bound {
		st.lock.Life, st.lock.Session = from.inc, m.session
	}
	return nil
}

// isFailover reports whether the NBD client that holds l asks for it again through another
// gateway. The old gateway may not have noticed the broken connection yet. Clients are
// recognized by their machine, so a cluster on loopback addresses recognizes none.
func (m lockMsg) isFailover(l sheep.Lock, gateway sheep.Node) bool {
	if l.State != sheep.Exclusive || !m.bound || l.Life == 0 || l.Owner.Addr == gateway.Addr || m.client.Kind != "nbd" || l.Holder.Client.Kind != "nbd" {
		return false
	}
	machine := MachineOf(m.client, gateway)
	return !machine.IsLoopback() && machine == MachineOf(l.Holder.Client, l.Owner)
}

// endLock releases the exclusive lock of a VDI. The former holder may have writes in
// flight. So the VDI's owner gets a new generation: it drains those writes before any
// other request, and refuses later ones.
func (s *state) endLock(vid sheep.VDIID, fx *effects) {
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
func (t *vdiTable) moveLocks(changes []VDIChange) {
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

// successor returns the head with the name among changes, or nil.
func (t *vdiTable) successor(name string, changes []VDIChange) *vdiState {
	i := slices.IndexFunc(changes, func(h VDIChange) bool {
		return h.VDI.Name == name && !h.VDI.Snapshot && !h.VDI.Deleted && !h.Drop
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
func (s *state) unlockGone(m *member, fx *effects) {
	for _, v := range s.vdis.all {
		v.leaveShare(m.node)
	}
	s.endLocks(func(l *sheep.Lock) bool { return l.Life == m.inc }, fx)
}

// endLocks ends the exclusive locks that match, in the order of their VDIs.
func (s *state) endLocks(match func(*sheep.Lock) bool, fx *effects) {
	for _, vid := range s.vdis.sorted() {
		if l := &s.vdis.all[vid].lock; l.State == sheep.Exclusive && match(l) {
			s.endLock(vid, fx)
		}
	}
}

// unlockMsg releases an exclusive lock of any holder, or the share of node. It leaves a
// lock of the other kind alone.
type unlockMsg struct {
	vid    sheep.VDIID
	shared bool
	node   sheep.Node
}

func (unlockMsg) kind() messageKind { return kindUnlock }

func (m unlockMsg) append(b []byte) []byte {
	b = codec.AppendBool(appendVID(b, m.vid), m.shared)
	return codec.AppendNode(b, m.node)
}

func (m unlockMsg) apply(s *state, _ *member, _ *Entry, fx *effects) error {
	st := s.vdis.all[m.vid]
	switch {
	case st == nil:
	case m.shared:
		st.leaveShare(m.node)
	case st.lock.State == sheep.Exclusive:
		s.endLock(m.vid, fx)
	}
	return nil
}

// endSessionMsg releases all exclusive locks of one session of the proposer.
type endSessionMsg struct{ session uint64 }

func (endSessionMsg) kind() messageKind        { return kindEndSession }
func (m endSessionMsg) append(b []byte) []byte { return le.AppendUint64(b, m.session) }

func (m endSessionMsg) apply(s *state, from *member, _ *Entry, fx *effects) error {
	if m.session == 0 {
		return fmt.Errorf("%w: session 0", sheep.ErrInvalid)
	}
	s.endLocks(func(l *sheep.Lock) bool { return l.Life == from.inc && l.Session == m.session }, fx)
	return nil
}

// setLocksMsg switches locking on or off. Existing locks stay in the table, so they
// protect their holders again when locking is back on.
type setLocksMsg struct{ on bool }

func (setLocksMsg) kind() messageKind        { return kindSetLocks }
func (m setLocksMsg) append(b []byte) []byte { return codec.AppendBool(b, m.on) }

func (m setLocksMsg) apply(s *state, _ *member, _ *Entry, fx *effects) error {
	if err := s.serving(); err != nil {
		return err
	}
	if !m.on {
		for _, st := range s.vdis.all {
			st.tenure.Since = 0 // without locks anybody may write
		}
	}
	s.settings.Flags &^= FlagLocks
	if m.on {
		s.settings.Flags |= FlagLocks
	}
	fx.view = true
	return nil
}

// coherenceMsg says that the proposer's gateway changed the inode of a shared VDI, or with
// validate that it has read the current one. The states are those of an MSI cache
// protocol. A change invalidates all other participants, and a validation ends the
// modified state of the last writer.
type coherenceMsg struct {
	vid      sheep.VDIID
	validate bool
}

func (coherenceMsg) kind() messageKind { return kindCoherence }
func (m coherenceMsg) append(b []byte) []byte {
	return codec.AppendBool(appendVID(b, m.vid), m.validate)
}

func (m coherenceMsg) apply(s *state, from *member, _ *Entry, _ *effects) error {
	st := s.vdis.all[m.vid]
	if st == nil {
		return sheep.ErrNoVDI
	}
	self := st.participant(from.node)
	if self == nil {
		return sheep.ErrNoVDI
	}
	if !m.validate && self.State == sheep.ShareModified {
		return nil
	}
	for i := range st.lock.Participants {
		p := &st.lock.Participants[i]
		switch {
		case !m.validate:
			p.State = sheep.ShareInvalidated
		case p.State != sheep.ShareInvalidated:
			p.State = sheep.ShareShared
		}
	}
	if m.validate {
		self.State = sheep.ShareShared
	} else {
		self.State = sheep.ShareModified
	}
	return nil
}
