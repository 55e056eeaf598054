package attachment

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/base/inflight"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/cluster/access"
	"sheepdog/sheep/front/audit"
)

// A Session is one connection's use of one disk. It is the sheep.Claim of the connection's
// changes. It is safe for concurrent use.
type Session struct {
	host    *Host
	client  *client
	disk    string
	writer  access.Writer
	socket  net.Conn
	barrier func() <-chan struct{}
	confirm func(context.Context) error
	seizes  bool // set before its first change; see Seize

	follows []<-chan struct{} // the barriers of its older siblings at its birth
	batches []*batch          // guarded by client.mu; new changes go into the last one

	ordered   atomic.Bool           // the changes of older sessions have ended
	wrote     atomic.Bool           // it has had the right to change the disk
	logged    atomic.Bool           // the log has taken a claim of it
	abandoned atomic.Bool           // the client has left a change unanswered, or is to repeat one
	heard     atomic.Uint64         // the last write loss whose error it has received
	refused   atomic.Pointer[error] // why it may never change the disk
}

var _ sheep.Claim = (*Session)(nil)

// Client returns the identity of the session's client.
func (s *Session) Client() sheep.Initiator { return s.writer.Client }

// Admitted returns a *access.Refusal if the client may not even open the disk.
func (s *Session) Admitted() error { return s.host.cluster.Attachments().Admits(s.disk, &s.writer) }

// HasWritten reports whether the session has had the right to change the disk.
func (s *Session) HasWritten() bool { return s.wrote.Load() }

// Check implements sheep.Claim.
func (s *Session) Check(v sheep.VDIID) (asOf uint32, err error) {
	return s.host.cluster.Attachments().Judge(v, &s.writer, s.logged.Load())
}

// Change runs fn, which is all the work for one change that by asks of the VDI, and returns its
// error. fn must make its requests with s as their claim, and may run more than once. deferred
// says that the change awaits a flush. A caller without a Connection.Barrier must not wait before
// Change: a later connection of the client would overtake the change unnoticed.
//
// The first change claims the disk, and may wait for another client. The error matches
// sheep.ErrVDILocked if the client may not have the disk; all later changes then fail alike.
// After sheep.ErrOvertaken the caller must close the connection without an answer.
func (s *Session) Change(ctx context.Context, by *sheep.Caller, v sheep.VDIID, deferred bool, fn func() error) (err error) {
	b, err := s.client.begin(s, deferred)
	if err != nil {
		return err
	}
	defer func() {
		s.client.end(s, b, err == nil)
		if errors.Is(err, sheep.ErrOvertaken) || by.Waiting(ctx).Err() != nil {
			s.abandoned.Store(true)
		}
	}()
	if s.confirm != nil && !s.HasWritten() {
		if err := s.confirm(ctx); err != nil {
			return err
		}
	}
	// The first change claims the disk even if it finds nothing to do, as the trim of a hole
	// does. A native client has claimed it by its lock, or needs no claim.
	if err = access.ErrUnclaimed; s.HasWritten() || s.writer.Anonymous() {
		err = fn()
	}
	for errors.Is(err, access.ErrUnclaimed) || !s.writer.Anonymous() && s.overlooks(err) {
		if err = s.claimFor(ctx, by, v); err == nil {
			err = fn()
		}
	}
	return err
}

// overlooks reports whether err is a refusal that claim has yet to see.
func (s *Session) overlooks(err error) bool {
	return err != nil && s.refused.Load() == nil && isRefusal(err)
}

func isRefusal(err error) bool {
	_, ok := errors.AsType[*access.Refusal](err)
	return ok
}

// claimFor claims the disk as a request of by. So the claim has the client's deadline, and
// operators see what it waits for.
func (s *Session) claimFor(ctx context.Context, by *sheep.Caller, v sheep.VDIID) error {
	ref := sheep.Ref{ID: sheep.InodeObject(v), Caller: by}
	return s.host.requests.Change(ctx, inflight.Attach, ref, func(ctx context.Context, ref sheep.Ref) error {
		waiting := ref.Caller.Waiting(ctx)
		if !s.ordered.Load() {
			inflight.Of(ctx).Waits(inflight.RangeLock, 0, nil)
			if err := s.client.awaitOlder(waiting, s); err != nil {
				return err
			}
			s.ordered.Store(true)
		}
		if err := s.client.takeTurn(waiting); err != nil {
			return err
		}
		defer s.client.endTurn()
		return s.claim(waiting, inflight.Of(ctx), v)
	})
}

// claim makes sure that the session may change the VDI. The caller has the client's turn.
func (s *Session) claim(ctx context.Context, progress *inflight.Request, v sheep.VDIID) error {
	if err := s.refused.Load(); err != nil {
		return *err
	}
	c := s.host.cluster
	if head, ok := c.VDITable().Head(s.disk); ok {
		v = head // the client may not know of a snapshot yet
	}
	_, err := s.Check(v)
	switch {
	case s.writer.Client.Token != 0 && s.logged.Load() && c.Attachments().StandingOf(s.disk, &s.writer).State == "":
		err = &access.Refusal{Disk: s.disk, Client: s.writer.Client, Reason: access.Evicted} // only a new lock gets it back
	case errors.Is(err, access.ErrUnclaimed), holderOf(err) != nil:
		err = s.contend(ctx, progress, false)
	}
	switch {
	case err == nil:
		s.wrote.Store(true)
		s.passOnHeard()
	case errors.Is(err, sheep.ErrVDILocked):
		s.refused.Store(&err)
		s.host.log.Warn("a client may not write", "name", s.disk, "client", s.writer.Client.String(), "err", err)
		s.host.audit(audit.Refuse, s.disk, &s.writer, err)
	}
	return err
}

// holderOf returns the refusal in err if another client has the disk, and otherwise nil.
func holderOf(err error) *access.Refusal {
	if r, ok := errors.AsType[*access.Refusal](err); ok && r.Reason == access.InUse {
		return r
	}
	return nil
}

// Lock attaches the client ahead of its changes, for LOCK_VDI. It fails at once if another
// client is attached, and waits for one that is away. A command of dog may destroy the disk, so
// it displaces nobody. It waits only until a gateway could have seen the client's process end.
//
// A native client takes the place of a like one on the blocklist, unless that is still connected.
func (s *Session) Lock(ctx context.Context) error {
	if err := s.Admitted(); err != nil && !s.client.farewell(s).last {
		return err
	}
	if err := s.contend(ctx, nil, true); err != nil {
		return err
	}
	s.wrote.Store(true)
	return nil
}

// contend proposes claims until the log grants one, or further waiting is in vain.
func (s *Session) contend(ctx context.Context, progress *inflight.Request, lock bool) error {
	c, began := s.host.cluster, time.Now()
	claim := access.Claim{Disk: s.disk, Writer: s.writer, Lock: lock}
	for {
		progress.Waits(inflight.Log, 0, nil)
		before := c.Attachments().StandingOf(s.disk, &s.writer).State
		claim.Overdue = s.overdue()
		logged, err := c.Attachments().Claim(ctx, claim)
		holder := holderOf(err)
		switch {
		case logged && !before.Holds() && c.Attachments().StandingOf(s.disk, &s.writer).State.Holds():
			s.host.audit(audit.Attach, s.disk, &s.writer, nil)
		case errors.Is(err, sheep.ErrWaitForJoin): // all storage nodes are away
			if err := c.Wait(ctx, func(v *cluster.View) bool { return !errors.Is(v.Serving(), sheep.ErrWaitForJoin) }); err != nil {
				return err
			}
			continue
		}
		if holder == nil || claim.Final || lock && holder.Other.State == sheep.Attached {
			s.logged.CompareAndSwap(false, logged)
			return err
		}
		progress.Waits(inflight.Holder, 0, err)
		if claim.Final, err = s.awaitHolder(ctx, holder, began); err != nil {
			return fmt.Errorf("wait for client %v to leave VDI %q: %w", holder.Other.Client, s.disk, err)
		}
	}
}

// overdue returns access.Claim.Overdue.
func (s *Session) overdue() uint64 {
	if s.isCommand() {
		return 0
	}
	return s.host.overdue.Load()
}

func (s *Session) isCommand() bool { return s.writer.Client.Kind == sheep.KindCommand }

// awaitHolder returns when the standing of the holder has changed, or its time is over. With
// final, the client has waited long enough since began.
func (s *Session) awaitHolder(ctx context.Context, holder *access.Refusal, began time.Time) (final bool, err error) {
	c, other := s.host.cluster, access.Writer{Client: holder.Other.Client}
	tick := time.NewTicker(patrolEvery)
	defer tick.Stop()
	for {
		applied := c.Applied()
		switch state := c.Attachments().StandingOf(s.disk, &other).State; {
		case state != holder.Other.State, state == sheep.Away && holder.Left <= s.overdue():
			return false, nil
		case state == sheep.Attached && time.Since(began) >= HandOverTime, s.isCommand() && time.Since(began) >= 2*patrolEvery:
			return true, nil
		case c.View().Status == cluster.Killed:
			return false, sheep.ErrKilled
		}
		select {
		case <-applied:
		case <-tick.C:
		case <-ctx.Done():
			return false, context.Cause(ctx)
		}
	}
}

// Release gives back what Lock has taken, flushed or not. The caller still calls Close.
func (s *Session) Release(ctx context.Context) error {
	seen := access.Closed
	if s.writer.Anonymous() || s.client.farewell(s).failed {
		seen = access.Released
	}
	s.wrote.Store(false)
	return s.host.report(ctx, s.disk, s.writer, seen)
}

// Close ends the session; no change may be in flight. left says that the client has closed the
// connection, and that it has not broken. A client that has left with everything answered and
// flushed gives the disk back. Any other keeps it, and is away if it has no other connection.
func (s *Session) Close(ctx context.Context, left bool) error {
	defer s.host.forget(s)
	if s.writer.Anonymous() || !s.wrote.Load() && !s.host.cluster.Attachments().StandingOf(s.disk, &s.writer).State.Holds() {
		return nil
	}
	if err := s.client.takeTurn(ctx); err != nil {
		s.wrote.Store(false)
		return err
	}
	defer s.client.endTurn()
	var err error
	if head, ok := s.host.cluster.VDITable().Head(s.disk); ok && !s.client.farewell(s).flushed {
		err = s.Flush(ctx, func() error { return s.host.requests.Flush(ctx, head) })
	}
	seen := s.sighting(left && !s.abandoned.Load())
	if s.client.remove(s); seen == 0 { // within the turn, or two siblings could leave it to each other
		return err
	}
	return errors.Join(err, s.host.report(ctx, s.disk, s.writer, seen))
}

// sighting returns what the log is to learn at the end of the session, or 0. A session that
// has only read speaks for its client only if no other program can have the same identity.
func (s *Session) sighting(left bool) access.Sighting {
	f := s.client.farewell(s)
	left = left && !s.writer.Client.FailsOver()
	ends := left && f.flushed && (s.wrote.Load() && f.lastWriter || f.last && s.writer.Client.Exact())
	switch {
	case ends && !f.failed:
		return access.Closed
	case ends, s.isCommand():
		return access.Released
	case !f.last:
		return 0
	case f.flushed:
		return access.Suspended
	}
	return access.Broken
}
