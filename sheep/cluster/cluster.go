package cluster

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/base/codec"
	"sheepdog/sheep/base/placement"
)

// errStopped is the error of all calls after a clean end of Run.
var errStopped = fmt.Errorf("%w: this node has left the cluster", sheep.ErrCluster)

// A Cluster is this node's membership and its copy of the replicated state.
//
// All methods may be called concurrently, also before and after Run. A method that
// proposes a message waits until this node has applied it, its context ends, or Run
// returns. The log may still apply a message whose context has ended.
type Cluster struct {
	cfg  Config            // set once
	self sheep.Node        // set once
	inc  sheep.Incarnation // set once
	log  *slog.Logger      // set once

	witness *Witness // set once

	view atomic.Pointer[View]
	seq  atomic.Uint64 // of the latest proposal

	sessions atomic.Uint64 // so far

	lease atomic.Bool // this node is a member and was not stopped

	mu     sync.RWMutex // taken for reading by look-ups, for writing by the apply goroutine alone
	state  *state       // guarded by mu
	fences fences       // guarded by mu

	waitMu  sync.Mutex
	waiting map[uint64]chan<- outcome // guarded by waitMu; proposals by sequence number
	planned map[uint64]chan<- outcome // guarded by waitMu; plans by index
	failed  map[uint64]error          // guarded by waitMu; errors of plans that this node has executed
	stopped error                     // guarded by waitMu; set when nothing is applied any more

	changed  event // a new view was published
	advanced event // an owner has changed
	applied  event // an entry has been applied

	applying applier // of the apply goroutine
}

// An outcome is the result of a proposal.
type outcome struct {
	index     uint64    // of its entry
	ownership Ownership // of the VDI that an Own was about, after it
	result    []byte    // of a plan
	err       error
}

// New returns the cluster of cfg. It does nothing before Run.
func New(cfg Config) *Cluster {
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	if cfg.Incarnation == 0 {
		cfg.Incarnation = randomIncarnation()
	}
	cfg.Node = canonical(cfg.Node)
	c := &Cluster{
		cfg:     cfg,
		self:    cfg.Node,
		inc:     cfg.Incarnation,
		log:     cfg.Log.With("incarnation", cfg.Incarnation),
		state:   newState(),
		waiting: map[uint64]chan<- outcome{},
		planned: map[uint64]chan<- outcome{},
		failed:  map[uint64]error{},
	}
	c.witness = newWitness(c)
	c.applying.epoch = cfg.History.Epoch
	c.applying.ctime = cfg.History.Settings.Ctime
	h := cfg.History
	c.view.Store(&View{
		Status:      Wait,
		Epoch:       h.Epoch,
		EpochTime:   h.Time,
		Nodes:       h.Nodes,
		Ring:        placement.NewRing(h.Nodes),
		Settings:    h.Settings,
		ForcedEpoch: h.Forced,
		HealedEpoch: h.Healed,
		Self:        -1,
	})
	return c
}

// randomIncarnation returns a number that no other process has.
func randomIncarnation() sheep.Incarnation {
	var b [8]byte
	for {
		rand.Read(b[:])
		if inc := sheep.Incarnation(le.Uint64(b[:])); inc != 0 {
			return inc
		}
	}
}

// canonical returns n as the log carries it. Addresses lose their IPv6 zones. A gateway
// gets no space, so that automatic weights give it no vnodes.
func canonical(n sheep.Node) sheep.Node {
	n.Addr = netip.AddrPortFrom(n.Addr.Addr().Unmap().WithZone(""), n.Addr.Port())
	n.IOAddr = netip.AddrPortFrom(n.IOAddr.Addr().Unmap().WithZone(""), n.IOAddr.Port())
	if !n.IOAddr.Addr().IsValid() {
		n.IOAddr = netip.AddrPort{}
	}
	if n.VNodes == 0 {
		n.Space = 0
	}
	return n
}

// Run joins the cluster and applies the log. When ctx ends, it leaves the cluster and
// returns nil. If the membership ends first, it returns the reason. Call it once.
func (c *Cluster) Run(ctx context.Context) error {
	h := hello{
		version:  protocolVersion,
		level:    BuildLevel,
		fixed:    c.cfg.FixedVNodes,
		node:     c.self,
		epoch:    c.cfg.History.Epoch,
		forced:   c.cfg.History.Forced,
		healed:   c.cfg.History.Healed,
		time:     codec.UnixNano(c.cfg.History.Time),
		settings: c.cfg.History.Settings,
		nodes:    c.cfg.History.Nodes,
		owed:     uint32(len(c.cfg.History.VDIs)),
		lineage:  c.cfg.History.Lineage,
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	c.applying.ctx, c.applying.cancel = ctx, cancel
	c.applying.wg.Go(func() { c.startInTime(ctx) })
	c.applying.wg.Go(func() { c.witness.run(ctx) })
	self := Self{Incarnation: c.inc, Hello: h.append(nil), Health: c.cfg.Health, Locate: c.locate, Witness: c.witness}
	err := c.cfg.Driver.Run(ctx, self, machine{c})
	c.lease.Store(false)
	if cause := context.Cause(ctx); errors.Is(cause, ErrSetBack) {
		err = cause
	} else if c.applying.reason != nil {
		err = c.applying.reason
	}
	cancel(err)
	c.end(err)
	c.applying.wg.Wait()
	return err
}

// end fails all waiting proposals and publishes a last view with status Killed.
func (c *Cluster) end(reason error) {
	v := *c.View()
	v.Status, v.Joined = Killed, false
	if reason != nil {
		c.stopHook(reason)
	} else {
		reason = errStopped
	}
	c.waitMu.Lock()
	c.stopped = reason
	for _, ch := range c.waiting {
		ch <- outcome{err: reason}
	}
	for _, ch := range c.planned {
		ch <- outcome{err: reason}
	}
	clear(c.waiting)
	clear(c.planned)
	c.waitMu.Unlock()
	c.view.Store(&v)
	c.changed.fire()
	c.advanced.fire()
}

// Incarnation returns the number that identifies this run of the daemon.
func (c *Cluster) Incarnation() sheep.Incarnation { return c.inc }

// Node returns this node as the log carries it.
func (c *Cluster) Node() sheep.Node { return c.self }

// View returns the current view. It never returns nil and takes no lock.
func (c *Cluster) View() *View { return c.view.Load() }

// Changed returns a channel that is closed at the next change of the view. A caller that
// calls Changed before View misses no change.
func (c *Cluster) Changed() <-chan struct{} { return c.changed.channel() }

// Applied is Changed for any entry of the log, such as one that makes or deletes a VDI.
func (c *Cluster) Applied() <-chan struct{} { return c.applied.channel() }

// Wait calls ok with the current view and with later ones, until ok returns true. It may
// skip views. It returns an error if ctx or the membership ends first.
func (c *Cluster) Wait(ctx context.Context, ok func(*View) bool) error {
	for {
		changed := c.Changed()
		if ok(c.View()) {
			return nil
		}
		if err := c.stopReason(); err != nil {
			return err
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// WaitEpoch returns nil once this node has installed epoch e or a later one.
func (c *Cluster) WaitEpoch(ctx context.Context, e sheep.Epoch) error {
	if err := c.Wait(ctx, func(v *View) bool { return v.Epoch >= e }); err != nil {
		return fmt.Errorf("wait for epoch %d: %w", e, err)
	}
	return nil
}

// Sync returns nil when this node has applied every entry that any node had logged before
// the call. A lookup after Sync is therefore linearizable.
func (c *Cluster) Sync(ctx context.Context) error {
	if err := c.cfg.Driver.Sync(ctx); err != nil {
		return fmt.Errorf("sync with the cluster: %w", err)
	}
	return nil
}

// Lease returns nil while this node may answer requests: it is a member, and no other node
// can have declared it dead. It is cheap enough for every request. A reader checks it
// after it has the data, because the process may have been stopped in between.
func (c *Cluster) Lease() error {
	if !c.lease.Load() {
		if err := c.stopReason(); err != nil {
			return err
		}
		return fmt.Errorf("%w: this node is not a member yet", sheep.ErrCluster)
	}
	if c.applying.ctx.Err() != nil {
		return errStopped // the others act on a voluntary leave at once, perhaps before it arrives here
	}
	return c.cfg.Driver.Lease()
}

func (c *Cluster) stopReason() error {
	c.waitMu.Lock()
	defer c.waitMu.Unlock()
	return c.stopped
}

// propose logs a message and waits until it is applied here. The sequence number lets the
// state drop a message that the driver has logged twice.
func (c *Cluster) propose(ctx context.Context, m message) (outcome, error) {
	if took := c.cfg.ProposalTook; took != nil {
		defer func(began time.Time) { took(time.Since(began)) }(time.Now())
	}
	if err := c.View().permits(m); err != nil {
		return outcome{}, err
	}
	done := make(chan outcome, 1)
	seq := c.seq.Add(1)
	data := appendMessage(nil, seq, m)
	if len(data) > MaxMessage {
		return outcome{}, fmt.Errorf("%w: a message of %d bytes", sheep.ErrInvalid, len(data))
	}
	if err := c.await(seq, done); err != nil {
		return outcome{}, err
	}
	if err := c.cfg.Driver.Propose(ctx, data); err != nil {
		c.forget(seq)
		return outcome{}, err
	}
	select {
	case out := <-done:
		return out, out.err
	case <-ctx.Done():
		c.forget(seq)
		return outcome{}, context.Cause(ctx)
	}
}

// await registers the receiver of a proposal's outcome. The caller does that before it
// proposes, because the entry may be applied before Propose returns.
func (c *Cluster) await(seq uint64, done chan<- outcome) error {
	c.waitMu.Lock()
	defer c.waitMu.Unlock()
	if c.stopped != nil {
		return c.stopped
	}
	c.waiting[seq] = done
	return nil
}

func (c *Cluster) forget(seq uint64) {
	c.waitMu.Lock()
	defer c.waitMu.Unlock()
	delete(c.waiting, seq)
}

// An event wakes all goroutines that wait for its next occurrence. The zero value is
// ready.
type event struct {
	mu sync.Mutex
	ch chan struct{} // guarded by mu; nil if nobody waits
}

func (e *event) channel() <-chan struct{} {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.ch == nil {
		e.ch = make(chan struct{})
	}
	return e.ch
}

func (e *event) fire() {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.ch != nil {
		close(e.ch)
		e.ch = nil
	}
}
