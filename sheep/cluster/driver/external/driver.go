package external

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/cluster/internal/boottime"
)

// DefaultTimeout is the timeout of a Config that has none.
const DefaultTimeout = 6 * time.Second

// maxPayload is the size at which a record takes no further message. It also bounds a
// hello, which reaches it with several thousand nodes.
const maxPayload = 384 << 10

// Config tunes a Driver and its Log.
type Config struct {
	// Timeout is the silence after which the others expel this member. Members may have
	// different timeouts.
	Timeout time.Duration

	// Node lets a restarted process replace its predecessor without waiting for the
	// timeout. Two living processes must never have the same value. It may be empty.
	Node string

	Log *slog.Logger // nil discards
}

// WithDefaults returns c with defaults in place of zero values.
func (c Config) WithDefaults() Config {
	c.Timeout = cmp.Or(c.Timeout, DefaultTimeout)
	c.Log = cmp.Or(c.Log, slog.New(slog.DiscardHandler))
	return c
}

// Lease returns how long a member may answer after it has sent a heartbeat.
func (c Config) Lease() time.Duration { return c.Timeout * 2 / 3 }

// Heartbeat returns the time between two heartbeats. A process that runs appends a record
// at least that often.
func (c Config) Heartbeat() time.Duration { return c.Timeout / 12 }

var _ cluster.Driver = (*Driver)(nil)

var (
	errNotMember = fmt.Errorf("%w: this process is not a member", sheep.ErrCluster)
	errLapsed    = fmt.Errorf("%w: the lease of this process has run out", sheep.ErrCluster)
	errExpelled  = fmt.Errorf("%w: this process was expelled: no heartbeat", sheep.ErrCluster)
)

// A Driver is this process's part in a cluster that shares a Log.
type Driver struct {
	log  Log          // set once
	cfg  Config       // set once
	self cluster.Self // set by Run before it starts goroutines

	requests chan request  // unbuffered: callers wait here while a record is in flight
	outbox   chan []byte   // has the record that the Log has yet to take
	joinable chan struct{} // gets one element, when this process can first try to join
	ended    chan struct{} // closed when the Log has returned

	leaseEnd atomic.Int64 // by boottime.Now; 0 for a process that is no member

	mu        sync.Mutex
	roster    roster   // guarded by mu
	detector  detector // guarded by mu
	last      sent     // guarded by mu; the latest record of this process
	leaving   bool     // guarded by mu; the lease is given up for good
	announced bool     // guarded by mu; joinable has had its element
}

// A request is a call of Propose or Sync.
type request struct {
	messages [][]byte      // none for Sync
	done     chan struct{} // closed when its record is applied here
}

// New returns a driver on log. It does nothing before Run.
func New(log Log, cfg Config) *Driver {
	return &Driver{
		log:      log,
		cfg:      cfg.WithDefaults(),
		requests: make(chan request),
		outbox:   make(chan []byte, 1),
		joinable: make(chan struct{}, 1),
		ended:    make(chan struct{}),
	}
}

// Run implements cluster.Driver.
func (d *Driver) Run(ctx context.Context, self cluster.Self, m cluster.Machine) error {
	if len(self.Hello) > maxPayload {
		close(d.ended)
		return fmt.Errorf("join the cluster: %w: %d bytes", sheep.ErrInvalid, len(self.Hello))
	}
	d.begin(self)
	reading, stopReading := context.WithCancel(context.WithoutCancel(ctx))
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() {
		defer stopReading()
		d.write(ctx)
		d.leave()
	})
	err := d.log.Run(reading, d.outbox, reader{d, m})
	d.leaseEnd.Store(0)
	close(d.ended)
	if ctx.Err() != nil {
		return nil
	}
	return err
}

func (d *Driver) begin(self cluster.Self) {
	d.self = self
	d.detector = detector{
		self: self.Incarnation, node: d.cfg.Node, maxStep: 2 * d.cfg.Heartbeat(), peers: map[sheep.Incarnation]*peer{},
	}
}

// Propose implements cluster.Driver. It returns after the delivery, because only that
// proves that the log has the message.
func (d *Driver) Propose(ctx context.Context, data []byte) error {
	if len(data) > cluster.MaxMessage {
		return fmt.Errorf("%w: a message of %d bytes", sheep.ErrInvalid, len(data))
	}
	return d.roundTrip(ctx, slices.Clone(data))
}

// Sync implements cluster.Driver. A record that is sent after the call follows all
// entries that were logged before it.
func (d *Driver) Sync(ctx context.Context) error { return d.roundTrip(ctx) }

// roundTrip adds messages to the next record, and waits until that is applied.
func (d *Driver) roundTrip(ctx context.Context, messages ...[]byte) error {
	req := request{messages, make(chan struct{})}
	for queue := d.requests; ; queue = nil {
		select {
		case queue <- req:
		case <-req.done:
			return nil
		case <-d.ended:
			return errNotMember
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// Lease implements cluster.Driver.
func (d *Driver) Lease() error {
	switch end := d.leaseEnd.Load(); {
	case end == 0:
		return errNotMember
	case boottime.Now() >= end:
		return errLapsed
	}
	return nil
}
