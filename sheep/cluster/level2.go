package cluster

import (
	"context"
	"errors"

	"sheepdog/sheep"
	"sheepdog/sheep/base/codec"
)

// A cluster of feature level 2 has no attachments. Its exclusive locks stand in for them until
// all members are upgraded. They keep a second client off, and order no connections. The next
// release drops this file.

// holdsLock reports whether an exclusive lock is that of w.
func holdsLock(l *sheep.Lock, w *Writer, at gate) bool {
	switch {
	case l.State != sheep.Exclusive:
		return false
	case l.Life != 0:
		return l.Life == at.life && l.Session == w.Session
	}
	return w.Anonymous() && (l.Holder.Client == sheep.Client{} || MachineOf(l.Holder.Client, l.Owner) == w.Client.Machine)
}

// judgeLock is diskRecords.judge for the lock of st.
func (s *state) judgeLock(st *vdiState, w *Writer, at gate) error {
	l := &st.lock
	switch {
	case !at.locks || holdsLock(l, w, at):
		return nil
	case w.Anonymous() && (l.State != sheep.Exclusive || !s.isPresent(l.Owner)):
		return nil
	case w.Anonymous() || w.Client.Token != 0:
		return sheep.ErrVDILocked
	}
	return ErrUnclaimed
}

// lockFor is Claim. It returns sheep.ErrAgain if the level has risen.
func (c *Cluster) lockFor(ctx context.Context, claim Claim) error {
	w := &claim.Writer
	head, ok := c.Head(claim.Disk)
	if !ok {
		return sheep.ErrNoVDI
	}
	if _, err := c.Judge(head, w, false); !claim.Lock && !errors.Is(err, ErrUnclaimed) {
		return err
	}
	want := LockRequest{Client: sheep.Client{Kind: w.Client.Kind, Addr: w.Addr}, Writer: w.Client.Token}
	if !w.Anonymous() {
		want.Session = w.Session
	}
	return c.Lock(ctx, head, want)
}

// unlockFor is Report. A lock ends with its connections, in whatever way these end.
func (c *Cluster) unlockFor(ctx context.Context, disk string, w *Writer, seen Sighting) error {
	head, _ := c.Head(disk)
	if l := c.LockOf(head); seen == Reappeared || !c.hasTenure(head, w) && !holdsLock(&l, w, gate{life: c.inc}) {
		return nil
	}
	return c.Unlock(ctx, head, false, c.self)
}

// hasTenure reports whether w's client gives back a lock that it has taken on any connection.
func (c *Cluster) hasTenure(head sheep.VDIID, w *Writer) bool {
	return w.Session == 0 && w.Client.Token != 0 && c.TenureOf(head).Writer == w.Client.Token
}

// adoptLocks turns the exclusive locks of heads into attachments.
func (s *state) adoptLocks() {
	s.attachments.touch(s.index)
	for _, id := range s.vdis.sorted() {
		st := s.vdis.all[id]
		l := st.lock
		if l.State != sheep.Exclusive || !st.isHead() {
			continue
		}
		w := Writer{Client: sheep.Initiator{Kind: l.Holder.Client.Kind, Machine: MachineOf(l.Holder.Client, l.Owner)}, Addr: l.Holder.Client.Addr}
		if w.Session = l.Session; l.Life == 0 {
			w.Client.Kind = sheep.KindNative
		} else {
			w.Client.Token = st.tenure.Writer
		}
		r := s.attachments.edit(st.vdi.Name, s.index).raise(nil, &w, l.Owner)
		r.since, r.opens = codec.UnixNano(l.Holder.Since), 1
		r.wentAway(s.index)
		if m := s.member(l.Life); m != nil {
			r.group = w.groupAt(m.inc)
			r.returned(m, s.index)
		}
		st.lock = sheep.Lock{State: sheep.Unlocked}
	}
}
