package sheep

import (
	"context"
	"sync"
	"time"
)

// GiveUpAfter is the least time that a client with two active connections waits before it
// repeats a request through the other gateway. A client that fails over sooner uses a
// connection that is new, or was idle for this long.
const GiveUpAfter = time.Second

// A Visitor remembers which VDIs a client has lately used through one connection.
type Visitor struct {
	announcing chan struct{} // semaphore of one; held while the client is announced

	mu     sync.Mutex
	visits map[VDIID]visit // guarded by mu
}

// A visit is how a client has last used a VDI.
type visit struct {
	request, change time.Time // the last ones that Announce has let pass
	received        time.Time // the last call of Barrier or Held
	barrier         Barrier
}

// A Barrier holds back the answers to a new client. Each change calls it at its end, and
// may be answered once the channel is closed.
type Barrier func() (lifted <-chan struct{})

// maxVisits bounds what a Visitor remembers.
const maxVisits = 64

func newVisitor() *Visitor {
	return &Visitor{announcing: make(chan struct{}, 1), visits: make(map[VDIID]visit)}
}

// Announce runs fn before a request if the client may have used another gateway for the
// VDI. For a read, that is so after GiveUpAfter without any request. For a change, it is
// so after GiveUpAfter without a change. Other such requests wait while fn runs.
func (v *Visitor) Announce(ctx context.Context, vdi VDIID, change bool, fn func() error) error {
	if v == nil || v.renew(vdi, change, false) {
		return nil
	}
	select {
	case v.announcing <- struct{}{}:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	defer func() { <-v.announcing }()
	if v.renew(vdi, change, false) {
		return nil
	}
	if err := fn(); err != nil {
		return err
	}
	v.renew(vdi, change, true)
	return nil
}

// Barrier returns the barrier for a change that has just arrived. It calls raise for a new
// one after GiveUpAfter without a change, because the client may have used another
// connection. raise must not wait.
func (v *Visitor) Barrier(vdi VDIID, raise func() Barrier) Barrier {
	now := time.Now()
	v.mu.Lock()
	defer v.mu.Unlock()
	last := v.visits[vdi]
	if now.Sub(last.received) >= GiveUpAfter {
		last.barrier = raise()
	}
	last.received = now
	v.record(vdi, last)
	return last.barrier
}

// Held records that a barrier has held an answer until now. The client was not idle then.
// Otherwise a silent node would make each of its changes wait anew.
func (v *Visitor) Held(vdi VDIID) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if last := v.visits[vdi]; last.barrier != nil {
		last.received = time.Now()
		v.record(vdi, last)
	}
}

// Forget makes the client new to the VDI. It has got an error for a request that may still
// be in flight.
func (v *Visitor) Forget(vdi VDIID) {
	if v == nil {
		return
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	delete(v.visits, vdi)
}

// renew records a request and returns true if the last visit is recent, or if the client
// has just been announced. Otherwise it records nothing.
func (v *Visitor) renew(vdi VDIID, change, announced bool) bool {
	now := time.Now()
	v.mu.Lock()
	defer v.mu.Unlock()
	last := v.visits[vdi]
	before := last.request
	if change {
		before = last.change
	}
	if !announced && now.Sub(before) >= GiveUpAfter {
		return false
	}
	last.request = now
	if change {
		last.change = now
	}
	v.record(vdi, last)
	return true
}

// record stores a visit. It forgets all others if there are too many. The caller holds mu.
func (v *Visitor) record(vdi VDIID, last visit) {
	if v.visits[vdi] = last; len(v.visits) > maxVisits {
		clear(v.visits)
		v.visits[vdi] = last
	}
}
