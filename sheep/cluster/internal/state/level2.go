package state

import (
	"sheepdog/sheep"
	"sheepdog/sheep/cluster/access"
)

// A cluster of feature level 2 has no attachments. Its exclusive locks stand in for them until
// all members are upgraded. They keep a second client off, and order no connections. The next
// release drops this file.

// HoldsLock reports whether an exclusive lock is that of w.
func HoldsLock(l *sheep.Lock, w *access.Writer, at access.Gate) bool {
	switch {
	case l.State != sheep.Exclusive:
		return false
	case l.Life != 0:
		return l.Life == at.Life && l.Session == w.Session
	}
	return w.Anonymous() && (l.Holder.Client == sheep.Client{} || access.MachineOf(l.Holder.Client, l.Owner) == w.Client.Machine)
}

// judgeLock is access.Table.Judge for the lock of st.
func (s *state) judgeLock(st *vdiState, w *access.Writer, at access.Gate) error {
	l := &st.lock
	switch {
	case !at.Locks || HoldsLock(l, w, at):
		return nil
	case w.Anonymous() && (l.State != sheep.Exclusive || !s.isPresent(l.Owner)):
		return nil
	case w.Anonymous() || w.Client.Token != 0:
		return sheep.ErrVDILocked
	}
	return access.ErrUnclaimed
}

// adoptLocks turns the exclusive locks of heads into attachments.
func (s *state) adoptLocks() {
	s.attachments.Touch(s.index)
	for _, id := range s.vdis.sorted() {
		st := s.vdis.all[id]
		l := st.lock
		if l.State != sheep.Exclusive || !st.isHead() {
			continue
		}
		w := access.Writer{Client: sheep.Initiator{Kind: l.Holder.Client.Kind, Machine: access.MachineOf(l.Holder.Client, l.Owner)}, Addr: l.Holder.Client.Addr}
		if w.Session = l.Session; l.Life == 0 {
			w.Client.Kind = sheep.KindNative
		} else {
			w.Client.Token = st.tenure.Writer
		}
		at := access.Gate{Node: l.Owner}
		if m := s.member(l.Life); m != nil {
			at = s.gate(m)
		}
		s.attachments.Adopt(st.vdi.Name, &w, l.Holder.Since, at, s.index)
		st.lock = sheep.Lock{State: sheep.Unlocked}
	}
}

// isFailover reports whether the NBD client that holds l asks for it again through another
// gateway. The old gateway may not have noticed the broken connection yet. Clients are
// recognized by their machine, so a cluster on loopback addresses recognizes none.
func (m LockMsg) isFailover(l sheep.Lock, gateway sheep.Node) bool {
	if l.State != sheep.Exclusive || !m.Bound || l.Life == 0 || l.Owner.Addr == gateway.Addr || m.Client.Kind != "nbd" || l.Holder.Client.Kind != "nbd" {
		return false
	}
	machine := access.MachineOf(m.Client, gateway)
	return !machine.IsLoopback() && machine == access.MachineOf(l.Holder.Client, l.Owner)
}
