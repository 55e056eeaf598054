package failover

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"sync/atomic"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
)

// A Lock is the VDI lock of a disk. It moves with its Client from sheep to sheep. In a
// cluster without locks it excludes no one. It still names the client, so that a request on a
// connection that the Client has given up cannot undo a later one.
//
// The disk's writer uses the Lock as its Doer. Its writes are replayed only if no other
// client has had the lock since. A lost or released Lock refuses changes, and still
// passes reads and flushes.
type Lock struct {
	failover *Client
	name     string
	vdi      sheep.VDIID           // the head when the lock was taken
	writer   uint64                // tells this client from all others, see sheep.Tenure
	lost     atomic.Pointer[error] // why it is not ours any more

	// guarded by the Client's mu
	tenure sheep.Tenure // as of the last lock; zero if the cluster has no locks
}

var _ rpc.Doer = (*Lock)(nil)

// errReleased says why nothing is written through a Lock any more.
var errReleased = fmt.Errorf("%w: the lock has been given back", sheep.ErrIO)

// Lock takes the VDI lock of the disk with the name. It fails with sheep.ErrVDILocked if
// another client has it. The lock ends with its connection, so the request is safe to
// repeat at another sheep. A lock that arrives after ctx has ended is released.
func (f *Client) Lock(ctx context.Context, name string) (*Lock, error) {
	type result struct {
		lock *Lock
		err  error
	}
	done := make(chan result)
	f.mu.Lock()
	if f.ctx.Err() != nil {
		f.mu.Unlock()
		return nil, context.Cause(f.ctx)
	}
	f.wg.Go(func() {
		l, err := f.takeLock(f.ctx, name)
		select {
		case done <- result{l, err}:
		case <-ctx.Done():
			if err != nil {
				return
			}
			if err := l.Release(f.ctx, 0); err != nil {
				f.cfg.Log.Warn("a lock that nobody waited for any more is not given back", "name", name, "err", err)
			}
		}
	})
	f.mu.Unlock()
	select {
	case got := <-done:
		return got.lock, got.err
	case <-ctx.Done():
		return nil, fmt.Errorf("lock VDI %q: %w", name, context.Cause(ctx))
	}
}

// takeLock takes the lock and registers it for renewal after a failover.
func (f *Client) takeLock(ctx context.Context, name string) (*Lock, error) {
	first, err := f.endpoint(ctx, f.cfg.FailFast)
	if err != nil {
		return nil, fmt.Errorf("lock VDI %q: %w", name, err)
	}
	first.done()
	writer := rand.Uint64() | 1
	h, data := f.lockRequest(writer), proto.AppendLookup(nil, name, "")
	c := f.prepare(nil, h, data)
	c.repeat = true
	resp, _, err := f.do(ctx, c, h, data, nil)
	if err = rpc.Outcome(resp, err); err != nil {
		return nil, fmt.Errorf("lock VDI %q: %w", name, err)
	}
	vdi := proto.DecodeVDIReply(resp.Body).VDI
	tenure, err := grantedTenure(ctx, f, vdi, writer)
	if err != nil {
		err = fmt.Errorf("lock VDI %q: %w", name, err)
		return nil, errors.Join(err, f.release(ctx, vdi, writer))
	}
	l := &Lock{failover: f, name: name, vdi: vdi, writer: writer, tenure: tenure}
	f.mu.Lock()
	f.locks[l] = struct{}{}
	f.mu.Unlock()
	if f.now.Load() != first {
		if err := l.catchUp(ctx); err != nil {
			return nil, errors.Join(err, l.Release(ctx, 0))
		}
	}
	return l, nil
}

// catchUp renews a lock whose Client has failed over before the lock was registered.
func (l *Lock) catchUp(ctx context.Context) error {
	p, err := l.failover.endpoint(ctx, l.failover.cfg.FailFast)
	if err != nil {
		return fmt.Errorf("lock VDI %q: %w", l.name, err)
	}
	defer p.done()
	if l.renew(ctx, p) != nil {
		p.leave() // the next failover renews it
	}
	return l.Err()
}

// Do sends a request of the disk's writer, as Client.Do does.
func (l *Lock) Do(ctx context.Context, h proto.Header, payload, into []byte) (proto.Response, []byte, error) {
	f := l.failover
	return f.do(ctx, f.prepare(l, h, payload), h, payload, into)
}

// named returns the header of a request that is about a name.
func named(op proto.Opcode) proto.Header {
	return proto.Header{Version: op.Version(), Op: op, Flags: proto.FlagWrite}
}

// lockRequest returns the header of the request for a lock that ends with the
// connection.
func (f *Client) lockRequest(writer uint64) proto.Header {
	h := named(proto.OpLockVDI)
	h.Body = proto.VDIBody{Type: proto.LockSession, Size: writer, Library: f.cfg.Library}.Body()
	return h
}

// Held reports whether the cluster locks disks and this lock is valid. No other client
// writes then.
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

// Release gives the lock back and drops its replay buffers, so flush first. A snapshot
// moves the lock to the new head: vdi is the present head, or 0 for the one that was
// locked.
func (l *Lock) Release(ctx context.Context, vdi sheep.VDIID) error {
	f := l.failover
	f.mu.Lock()
	delete(f.locks, l)
	ours := l.lost.CompareAndSwap(nil, &errReleased)
	for id, v := range f.replay {
		if v.lock == l {
			f.forget(v, all)
			delete(f.replay, id)
		}
	}
	f.mu.Unlock()
	if !ours {
		return nil
	}
	return f.release(ctx, cmp.Or(vdi, l.vdi), l.writer)
}

func all(sheep.ObjectID) bool { return true }

func (f *Client) release(ctx context.Context, vdi sheep.VDIID, writer uint64) error {
	resp, _, err := f.Do(ctx, releaseRequest(vdi, writer), nil, nil)
	if err = rpc.Outcome(resp, err); err != nil {
		return fmt.Errorf("unlock VDI %v: %w", vdi, err)
	}
	return nil
}

func releaseRequest(vdi sheep.VDIID, writer uint64) proto.Header {
	return proto.Header{
		Version: proto.OpReleaseVDI.Version(), Op: proto.OpReleaseVDI,
		Body: proto.VDIBody{Base: vdi, Type: proto.LockSession, Size: writer}.Body(),
	}
}

// grantedTenure returns the tenure of a writer that has just asked for the lock of vdi. It
// is zero if the writer has no lock, as in a cluster that does not lock.
func grantedTenure(ctx context.Context, do rpc.Doer, vdi sheep.VDIID, writer uint64) (sheep.Tenure, error) {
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

func vdiStatus(ctx context.Context, do rpc.Doer, vdi sheep.VDIID) (report.VDIStatus, error) {
	list, err := report.Get[report.VDIs](vdi, func(body [32]byte, into []byte) ([]byte, error) {
		resp, data, err := do.Do(ctx, proto.Header{Version: proto.InternalVersion, Op: proto.OpGetReport, Body: body}, nil, into)
		return data, rpc.Outcome(resp, err)
	})
	if err == nil && len(list.VDIs) != 1 {
		err = proto.ErrMalformed
	}
	if err != nil {
		return report.VDIStatus{}, fmt.Errorf("ask who has the lock of VDI %v: %w", vdi, err)
	}
	return list.VDIs[0], nil
}

// lockOwner returns the sheep that has the lock of vdi, zero if it is not locked. It
// uses a request that C's sheep knows too.
func lockOwner(ctx context.Context, do rpc.Doer, vdi sheep.VDIID) (netip.AddrPort, error) {
	h := proto.Header{Version: proto.OpGetVDICopies.Version(), Op: proto.OpGetVDICopies}
	for room := 1 << 20; ; room *= 4 {
		resp, data, err := do.Do(ctx, h, nil, make([]byte, room))
		if err == nil && resp.Result == proto.ResultBufferSmall && room < 1<<30 {
			continue
		}
		if err = rpc.Outcome(resp, err); err != nil {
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

// relock takes all locks again through p. A lock that another client has had meanwhile
// is lost, together with its unflushed writes.
func (f *Client) relock(p *endpoint) error {
	f.mu.Lock()
	var locks []*Lock
	for l := range f.locks {
		if l.lost.Load() == nil {
			locks = append(locks, l)
		}
	}
	f.mu.Unlock()
	for _, l := range locks {
		ctx, cancel := context.WithTimeout(f.ctx, restoreTimeout)
		err := l.renew(ctx, p)
		cancel()
		if err != nil {
			return err
		}
	}
	return nil
}

// renew takes l through p, or marks it lost. It returns an error only if p is unusable.
func (l *Lock) renew(ctx context.Context, p *endpoint) error {
	err := l.take(ctx, p)
	switch {
	case err == nil:
		return nil
	case !errors.Is(err, sheep.ErrVDILocked) && !errors.Is(err, sheep.ErrNoVDI):
		return fmt.Errorf("lock VDI %q again: %w", l.name, err)
	}
	f := l.failover
	f.cfg.Log.Warn("the lock of a volume is lost", "name", l.name, "node", p.addr, "err", err)
	err = fmt.Errorf("lock VDI %q again: %w: %w", l.name, errTaken, err)
	f.mu.Lock()
	defer f.mu.Unlock()
	l.lost.CompareAndSwap(nil, &err)
	for _, v := range f.replay { // of all heads that the disk has had
		if v.lock == l && (len(v.writes) > 0 || v.excess != 0) {
			v.lost, v.excess = errors.Join(v.lost, err), 0
			f.forget(v, all)
		}
	}
	return nil
}

// take locks the present head through p. At feature level 2 the former sheep may still hold
// the lock for this writer, and take releases it there.
func (l *Lock) take(ctx context.Context, p *endpoint) error {
	data := proto.AppendLookup(nil, l.name, "")
	ask := func(h proto.Header, data []byte) (sheep.VDIID, error) {
		resp, _, err := p.conn.Do(ctx, h, data, nil)
		if err = rpc.Outcome(resp, err); err != nil {
			return 0, err
		}
		return proto.DecodeVDIReply(resp.Body).VDI, nil
	}
	vdi, err := ask(named(proto.OpGetVDIInfo), data)
	if err != nil {
		return err
	}
	var status report.VDIStatus
	if l.Held() {
		if status, err = vdiStatus(ctx, p.conn, vdi); err != nil {
			return err
		}
	}
	if status.Tenure.Writer != l.writer && status.Tenure.Since != 0 {
		return sheep.ErrVDILocked // even if the other client has closed the disk again
	}
	head, err := ask(l.failover.lockRequest(l.writer), data)
	if errors.Is(err, sheep.ErrVDILocked) && status.Tenure.Writer == l.writer && len(status.Holders) > 0 {
		if _, err = ask(releaseRequest(vdi, l.writer), nil); err == nil {
			head, err = ask(l.failover.lockRequest(l.writer), data)
		}
	}
	if err != nil {
		return err
	}
	tenure, err := grantedTenure(ctx, p.conn, head, l.writer)
	if err != nil {
		return err
	}
	l.failover.mu.Lock()
	defer l.failover.mu.Unlock()
	l.tenure = tenure
	return nil
}
