package node

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/audit"
	"sheepdog/sheep/blockdev"
	"sheepdog/sheep/cluster"
)

// A diskKey says which NBD and vhost-user connections share a disk: those to the head of
// one name, whichever VDI that is, and those to one snapshot.
type diskKey struct {
	name     string // of a head
	snapshot sheep.VDIID
}

// A diskSession is the blockdev.Session of the connections to one disk. Its VDI lock
// belongs to a session of the cluster log, and so ends with this daemon at the latest.
type diskSession struct {
	host   *diskHost
	sel    selection
	opener *sheep.Caller  // the first connection
	claim  *cluster.Claim // lets the owner refuse writes once the lock is lost

	id      atomic.Uint64 // of the session in the log; 0 without a lock
	locking sync.Mutex    // held while a write takes the lock
}

func newDiskSession(host *diskHost, sel selection, opener *sheep.Caller) *diskSession {
	s := &diskSession{host: host, sel: sel, opener: opener}
	s.claim = cluster.NewClaim(host.cluster, host.cluster.Incarnation(), s.id.Load, netip.Addr{})
	return s
}

func (s *diskSession) Open(ctx context.Context) (*blockdev.Disk, error) {
	d, err := blockdev.Open(ctx, s.host, s.sel.Name, s.sel.Tag, s.sel.SnapID, blockdev.Config{Caller: s.opener})
	if err == nil && s.id.Load() != 0 {
		_, _ = s.claim.Check(d.VDI().ID) // binds the claim to this lock
	}
	return d, err
}

// Lock does nothing in a cluster without locks. If another client has the disk, the error
// is sheep.ErrVDILocked and names that client.
func (s *diskSession) Lock(ctx context.Context) error {
	if !s.needsLock() {
		return nil
	}
	return s.lock(ctx, s.opener.Client, s.sel.vdi.ID)
}

func (s *diskSession) needsLock() bool {
	return s.id.Load() == 0 && s.host.cluster.View().Settings.Flags&cluster.FlagLocks != 0
}

// lock takes the lock of head, or of the VDI that has replaced it meanwhile. A snapshot
// may come between the lookup and the lock, so lock looks the name up again once it has
// the lock.
func (s *diskSession) lock(ctx context.Context, client sheep.Client, head sheep.VDIID) error {
	c := s.host.cluster
	want := cluster.LockRequest{Session: c.NewSession(), Client: client}
	for {
		err := c.Lock(ctx, head, want)
		if errors.Is(err, sheep.ErrVDILocked) {
			return fmt.Errorf("%w: %s is in use by %s; dog vdi lock list shows all locks", err, s.sel.Name, holder(c.LockOf(head)))
		}
		if err != nil {
			return errors.Join(err, c.EndSession(ctx, want.Session)) // the log may have the lock all the same
		}
		now, err := s.host.Lookup(ctx, s.sel.Name, "", 0)
		if err == nil && now.ID == head {
			s.id.Store(want.Session)
			audit.Event{Action: audit.Lock, Name: s.sel.Name, VDI: head, Client: client}.Log(s.host.log)
			return nil
		}
		if err := errors.Join(err, c.EndSession(ctx, want.Session)); err != nil {
			return err
		}
		head = now.ID
	}
}

// holder says who has a lock.
func holder(l sheep.Lock) string {
	switch {
	case l.State == sheep.Exclusive && l.Holder.Client != (sheep.Client{}):
		return fmt.Sprintf("client %v of sheep %v since %s", l.Holder.Client, l.Owner, l.Holder.Since.Local().Format(time.DateTime))
	case l.State == sheep.Exclusive:
		return "a client of sheep " + l.Owner.String()
	case len(l.Participants) > 0:
		return fmt.Sprintf("%d clients that share it, the first of sheep %v", len(l.Participants), l.Participants[0].Node)
	}
	return "a client that has just gone"
}

// beforeWrite takes the lock if the cluster has switched locks on since d was opened.
func (s *diskSession) beforeWrite(ctx context.Context, client sheep.Client, d *blockdev.Disk) error {
	if !s.needsLock() {
		return nil
	}
	s.locking.Lock()
	defer s.locking.Unlock()
	if !s.needsLock() {
		return nil
	}
	if err := s.lock(ctx, client, d.VDI().ID); err != nil {
		return err
	}
	_, err := s.claim.Check(d.VDI().ID)
	return err
}

// Unlock ends the session instead of naming a VDI, because snapshots move the lock to the
// new head.
func (s *diskSession) Unlock(ctx context.Context, head sheep.VDIID) error {
	id := s.id.Load()
	if id == 0 {
		return nil
	}
	err := s.host.cluster.EndSession(ctx, id)
	audit.Event{Action: audit.Unlock, Name: s.sel.Name, VDI: head, Client: s.opener.Client, Err: err}.Log(s.host.log)
	return err
}

// Expired reports whether the lock was taken away. The present connections then get
// errors, and a new one starts afresh.
func (s *diskSession) Expired(head sheep.VDIID) bool {
	_, err := s.claim.Check(head)
	return s.id.Load() != 0 && err != nil
}
