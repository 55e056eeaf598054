package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"sync/atomic"

	"sheepdog/sheep"
	"sheepdog/sheep/proto"
	"sheepdog/sheep/report"
)

// A Lock is the VDI lock of a disk, held through whichever sheep a Failover is
// with. In a cluster without locks nobody else respects it.
//
// It is a Doer as its Failover is, for the disk's writer: what was written through
// it is repeated at another sheep only if no other client has had the lock since.
// Nothing can be written any more once it is lost or given back.
type Lock struct {
	failover *Failover
	name     string
	vdi      sheep.VDIID           // the head when the lock was taken
	writer   uint64                // tells this client from all others, see sheep.Tenure
	lost     atomic.Pointer[error] // why it is not ours any more

	// guarded by the Failover's mu
	tenure sheep.Tenure // as of the last lock; zero if the cluster has no locks
}

var _ Doer = (*Lock)(nil)

// errReleased says why nothing is written through a Lock any more.
var errReleased = fmt.Errorf("%w: the lock has been given back", sheep.ErrIO)

// Lock takes the VDI lock of the disk with the name. It fails with
// sheep.ErrVDILocked if another client has it. If the connection breaks the lock
// may have been taken; it ends with that then, and is asked for at another sheep. One
// that comes after ctx has ended is given back.
func (r *Failover) Lock(ctx context.Context, name string) (*Lock, error) {
	type result struct {
		lock *Lock
		err  error
	}
	done := make(chan result)
	r.mu.Lock()
	if r.ctx.Err() != nil {
		r.mu.Unlock()
		return nil, context.Cause(r.ctx)
	}
	r.wg.Go(func() {
		l, err := r.takeLock(r.ctx, name)
		select {
		case done <- result{l, err}:
		case <-ctx.Done():
			if err != nil {
				return
			}
			if err := l.Release(r.ctx, 0); err != nil {
				r.cfg.Log.Warn("a lock that nobody waited for any more is not given back", "name", name, "err", err)
			}
		}
	})
	r.mu.Unlock()
	select {
	case got := <-done:
		return got.lock, got.err
	case <-ctx.Done():
		return nil, fmt.Errorf("lock VDI %q: %w", name, context.Cause(ctx))
	}
}

// takeLock takes the lock of the disk with the name, which is that of vdi.
func (r *Failover) takeLock(ctx context.Context, name string) (*Lock, error) {
	writer := rand.Uint64() | 1
	h, data := lockRequest(writer), proto.AppendLookup(nil, name, "")
	c := r.prepare(nil, h, data)
	c.repeat = true
	resp, _, err := r.do(ctx, c, h, data, nil)
	if err = outcome(resp, err, 0); err != nil {
		return nil, fmt.Errorf("lock VDI %q: %w", name, err)
	}
	vdi := proto.DecodeVDIReply(resp.Body).VDI
	tenure, err := grantedTenure(ctx, r, vdi, writer)
	if err != nil {
		err = fmt.Errorf("lock VDI %q: %w", name, err)
		return nil, errors.Join(err, r.release(ctx, vdi))
	}
	l := &Lock{failover: r, name: name, vdi: vdi, writer: writer, tenure: tenure}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.locks[l] = struct{}{}
	return l, nil
}

// Do sends a request of the disk's writer, as Failover.Do does.
func (l *Lock) Do(ctx context.Context, h proto.Header, payload, into []byte) (proto.Response, []byte, error) {
	r := l.failover
	return r.do(ctx, r.prepare(l, h, payload), h, payload, into)
}

// named returns the header of a request that is about a name.
func named(op proto.Opcode) proto.Header {
	return proto.Header{Version: op.Version(), Op: op, Flags: proto.FlagWrite}
}

// lockRequest returns the header of the request for a lock that ends with the
// connection.
func lockRequest(writer uint64) proto.Header {
	h := named(proto.OpLockVDI)
	h.Body = proto.VDIBody{Type: proto.LockSession, Size: writer}.Body()
	return h
}

// Held reports whether there is a lock, and it is ours: nobody else writes.
func (l *Lock) Held() bool {
	l.failover.mu.Lock()
	defer l.failover.mu.Unlock()
	return l.lost.Load() == nil && l.tenure.Writer != 0
}

// Err returns why the lock is not ours any more, or nil.
func (l *Lock) Err() error {
	if err := l.lost.Load(); err != nil {
		return *err
	}
	return nil
}

// Release gives the lock back, which is that of vdi by now. What was written
// through it and not flushed may be lost from then on; it is not repeated.
func (l *Lock) Release(ctx context.Context, vdi sheep.VDIID) error {
	r := l.failover
	r.mu.Lock()
	delete(r.locks, l)
	ours := l.lost.CompareAndSwap(nil, &errReleased) && l.tenure.Writer != 0
	for id, v := range r.kept {
		if v.lock == l {
			r.forget(v, all)
			delete(r.kept, id)
		}
	}
	r.mu.Unlock()
	if !ours {
		return nil
	}
	return r.release(ctx, cmp.Or(vdi, l.vdi))
}

func all(sheep.ObjectID) bool { return true }

func (r *Failover) release(ctx context.Context, vdi sheep.VDIID) error {
	resp, _, err := r.Do(ctx, releaseRequest(vdi), nil, nil)
	if err = outcome(resp, err, 0); err != nil {
		return fmt.Errorf("unlock VDI %v: %w", vdi, err)
	}
	return nil
}

func releaseRequest(vdi sheep.VDIID) proto.Header {
	return proto.Header{
		Version: proto.OpReleaseVDI.Version(), Op: proto.OpReleaseVDI,
		Body: proto.VDIBody{Base: vdi, Type: proto.LockNormal}.Body(),
	}
}

// grantedTenure returns the tenure of a writer that has just asked for the lock of vdi. It
// is zero if the writer has no lock, as in a cluster that does not lock.
func grantedTenure(ctx context.Context, do Doer, vdi sheep.VDIID, writer uint64) (sheep.Tenure, error) {
	owner, err := lockOwner(ctx, do, vdi)
	if err != nil || !owner.IsValid() {
		return sheep.Tenure{}, err // a sheep that does not lock may be C's, which has no reports
	}
	status, err := vdiStatus(ctx, do, vdi)
	if err != nil || status.Tenure.Writer != writer {
		return sheep.Tenure{}, err
	}
	return status.Tenure, nil
}

func vdiStatus(ctx context.Context, do Doer, vdi sheep.VDIID) (report.VDIStatus, error) {
	list, err := report.Get[report.VDIs](vdi, func(body [32]byte, into []byte) ([]byte, error) {
		resp, data, err := do.Do(ctx, proto.Header{Version: proto.InternalVersion, Op: proto.OpGetReport, Body: body}, nil, into)
		return data, outcome(resp, err, 0)
	})
	if err == nil && len(list.VDIs) != 1 {
		err = proto.ErrMalformed
	}
	if err != nil {
		return report.VDIStatus{}, fmt.Errorf("ask who has the lock of VDI %v: %w", vdi, err)
	}
	return list.VDIs[0], nil
}

// lockOwner returns the sheep that has the lock of vdi, zero if it is not locked.
func lockOwner(ctx context.Context, do Doer, vdi sheep.VDIID) (netip.AddrPort, error) {
	h := proto.Header{Version: proto.OpGetVDICopies.Version(), Op: proto.OpGetVDICopies}
	for room := 1 << 20; ; room *= 4 {
		resp, data, err := do.Do(ctx, h, nil, make([]byte, room))
		if err == nil && resp.Result == proto.ResultBufferSmall && room < 1<<30 {
			continue
		}
		if err = outcome(resp, err, 0); err != nil {
			return netip.AddrPort{}, fmt.Errorf("ask for locks: %w", err)
		}
		for ; len(data) >= proto.VDIStateSize; data = data[proto.VDIStateSize:] {
			s, err := proto.DecodeVDIState(data)
			switch {
			case err != nil:
				return netip.AddrPort{}, fmt.Errorf("ask for locks: %w", err)
			case s.VDI == vdi && s.Lock.State == sheep.Exclusive:
				return s.Lock.Owner.Addr, nil
			}
		}
		return netip.AddrPort{}, nil
	}
}

// relock takes the locks through p that another sheep had for us. A lock that
// another client has had meanwhile is lost, and with it what was not flushed.
func (r *Failover) relock(p *endpoint) error {
	r.mu.Lock()
	var locks []*Lock
	for l := range r.locks {
		if l.lost.Load() == nil && l.tenure.Writer != 0 {
			locks = append(locks, l)
		}
	}
	r.mu.Unlock()
	for _, l := range locks {
		ctx, cancel := context.WithTimeout(r.ctx, restoreTimeout)
		err := l.renew(ctx, p)
		cancel()
		if err != nil {
			return err
		}
	}
	return nil
}

// renew takes l through p. It fails if p is no good.
func (l *Lock) renew(ctx context.Context, p *endpoint) error {
	err := l.take(ctx, p)
	switch {
	case err == nil:
		return nil
	case !errors.Is(err, sheep.ErrVDILocked) && !errors.Is(err, sheep.ErrNoVDI):
		return fmt.Errorf("lock VDI %q again: %w", l.name, err)
	}
	r := l.failover
	r.cfg.Log.Warn("the lock of a disk is lost", "name", l.name, "node", p.addr, "err", err)
	err = fmt.Errorf("lock VDI %q again: %w: %w", l.name, errTaken, err)
	r.mu.Lock()
	defer r.mu.Unlock()
	l.lost.CompareAndSwap(nil, &err)
	for _, v := range r.kept { // of all heads that the disk has had
		if v.lock == l && (len(v.writes) > 0 || v.excess != 0) {
			v.lost, v.excess = errors.Join(v.lost, err), 0
			r.forget(v, all)
		}
	}
	return nil
}

// take takes l through p. What the sheep before still has for us, because it is
// not known to be dead or lives, is given back first. The disk may have another
// head by now.
func (l *Lock) take(ctx context.Context, p *endpoint) error {
	data := proto.AppendLookup(nil, l.name, "")
	ask := func(h proto.Header, data []byte) (sheep.VDIID, error) {
		resp, _, err := p.conn.Do(ctx, h, data, nil)
		if err = outcome(resp, err, 0); err != nil {
			return 0, err
		}
		return proto.DecodeVDIReply(resp.Body).VDI, nil
	}
	vdi, err := ask(named(proto.OpGetVDIInfo), data)
	if err != nil {
		return err
	}
	switch status, failed := vdiStatus(ctx, p.conn, vdi); {
	case failed != nil:
		err = failed
	case status.Tenure.Writer != l.writer && status.Tenure.Since != 0:
		err = sheep.ErrVDILocked // even if the other client has closed the disk again
	case status.Tenure.Writer == l.writer && len(status.Holders) > 0:
		_, err = ask(releaseRequest(vdi), nil)
	}
	if err != nil {
		return err
	}
	if vdi, err = ask(lockRequest(l.writer), data); err != nil {
		return err
	}
	tenure, err := grantedTenure(ctx, p.conn, vdi, l.writer)
	if err != nil {
		return err
	}
	l.failover.mu.Lock()
	defer l.failover.mu.Unlock()
	l.tenure = tenure
	return nil
}
