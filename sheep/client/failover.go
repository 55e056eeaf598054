package client

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/proto"
)

// FailoverConfig is what a Failover can do without.
type FailoverConfig struct {
	// Timeout is how long a request waits for a sheep when there is none. 0
	// means a minute. The context of a request may end it before.
	Timeout time.Duration

	// ProbeTimeout is how long a sheep may take to answer what it has at hand, before
	// it is left for another one. 0 means ten seconds.
	ProbeTimeout time.Duration

	// Unflushed is how many bytes of writes are kept for each VDI until they are
	// known to be durable. 0 means 64 MiB.
	Unflushed int64

	// FailFast suits requests of administration. A request fails after one round of
	// attempts to connect, and a sheep that waits for its cluster may answer so.
	FailFast bool
	// Dial connects to a sheep; the package's Dial if nil.
	Dial func(ctx context.Context, addr string) (*Conn, error)

	Log *slog.Logger // nowhere if nil
}

func (c FailoverConfig) withDefaults() FailoverConfig {
	if c.Timeout <= 0 {
		c.Timeout = time.Minute
	}
	if c.ProbeTimeout <= 0 {
		c.ProbeTimeout = 10 * time.Second
	}
	if c.Unflushed <= 0 {
		c.Unflushed = 64 << 20
	}
	if c.Dial == nil {
		c.Dial = Dial
	}
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	return c
}

// A Failover is a Doer over one sheep at a time of a cluster: when its sheep dies,
// stops answering or may no longer serve, it goes on with another one that it
// knows from the list of nodes.
//
// A request whose outcome is unknown is sent again if doing it twice is as good as
// once: whatever only looks; writes, because nobody but their sender may write
// there at the same time; the making of an object, because nobody knows of it
// before its maker was answered; flushes, removals and releases. Others, such as
// making a VDI, end with the error of the connection.
//
// An answered write that may not be durable is kept until a flush has made it so.
// If its writer has had the lock ever since, a new sheep gets it again before anything
// else. So a gateway that died together with the only holders of a write costs nothing.
// Without that proof a replay could undo another client's write, so the Failover only
// checks that the cluster still has the data. The next flush of the VDI fails, once, if
// the data is gone, if the lock is lost, or if more was written than is kept.
// That is rare, because a VDI that has used half of its room is flushed in the
// background, and who writes more than there is room for waits for that flush: only
// if it fails is something let go.
//
// A writer writes through the Lock that it has taken, so that nothing of it is
// repeated when the lock is lost or given back.
type Failover struct {
	cfg FailoverConfig

	ctx  context.Context // ends with the Failover
	stop context.CancelCauseFunc
	wg   sync.WaitGroup

	wake chan struct{} // of capacity 1; ends the pause before the next round

	now atomic.Pointer[endpoint] // where requests go; nil while there is no sheep

	mu        sync.Mutex
	arrived   chan struct{}                 // guarded by mu; closed when there is a sheep again
	nextRound *round                        // guarded by mu; has not begun
	why       error                         // guarded by mu; why there was none at the last attempt
	server    string                        // guarded by mu; the sheep that is asked, or was asked last
	avoided   string                        // guarded by mu; the sheep that last was there and did not serve
	nodes     []sheep.Node                  // guarded by mu; of the cluster
	kept      map[sheep.VDIID]*replayBuffer // guarded by mu
	seq       uint64                        // guarded by mu; of the last write that was kept
	locks     map[*Lock]struct{}            // guarded by mu
	inFlight  map[extent]int                // guarded by mu; writes without an answer
	buffers   [bufferClasses + 1]sync.Pool  // of *[]byte
}

// An endpoint is a sheep that requests are sent to. That it lives is asked over a
// connection of its own, where no request of a disk stands in line before.
type endpoint struct {
	conn  *Conn
	probe *Conn
	addr  string
	left  chan struct{} // closed when it has been given up
	gone  chan struct{} // closed when requests no longer go there
	once  sync.Once     // for left
	lives atomic.Bool   // it has been given up though it does what it is asked

	requests atomic.Int64  // on their way
	idle     chan struct{} // has room for one: told when there are none
}

func newEndpoint(addr string, conn, probe *Conn) *endpoint {
	return &endpoint{
		conn: conn, probe: probe, addr: addr,
		left: make(chan struct{}), gone: make(chan struct{}), idle: make(chan struct{}, 1),
	}
}

// done ends a request.
func (p *endpoint) done() {
	if p.requests.Add(-1) == 0 {
		signal(p.idle)
	}
}

// signal wakes the receiver of c, which has the capacity 1, and never waits.
func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

func (p *endpoint) close() {
	p.conn.Close()
	p.probe.Close()
}

// leave gives the endpoint up.
func (p *endpoint) leave() { p.once.Do(func() { close(p.left) }) }

// NewFailover returns a Failover that begins at addr, host:port, and waits for
// nothing: Ready does. The caller has to close it.
func NewFailover(addr string, cfg FailoverConfig) *Failover {
	r := &Failover{
		wake:      make(chan struct{}, 1),
		nextRound: newRound(),
		cfg:       cfg.withDefaults(),
		arrived:   make(chan struct{}),
		server:    addr,
		kept:      make(map[sheep.VDIID]*replayBuffer),
		inFlight:  make(map[extent]int),
		locks:     make(map[*Lock]struct{}),
	}
	r.ctx, r.stop = context.WithCancelCause(context.Background())
	r.wg.Go(r.failover)
	return r
}

// Close ends all requests with ErrClosed, and returns when everything has
// stopped. What was written and not flushed may be lost.
func (r *Failover) Close() error {
	r.stop(ErrClosed)
	r.wg.Wait()
	return nil
}

// Ready returns when there is a sheep.
func (r *Failover) Ready(ctx context.Context) error {
	p, err := r.endpoint(ctx)
	if err == nil {
		p.done()
	}
	return err
}

// Server returns the address of the sheep that is asked, or was asked last.
func (r *Failover) Server() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.server
}

// Nodes returns the nodes of the cluster as they were some seconds ago.
func (r *Failover) Nodes() []sheep.Node {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.nodes
}

// Move goes on with the sheep at addr, or with another one if there is none. What
// is on its way is answered first.
func (r *Failover) Move(addr string) {
	r.mu.Lock()
	same := r.server == addr
	r.server = addr
	if r.avoided == addr {
		r.avoided = ""
	}
	r.mu.Unlock()
	if p := r.now.Load(); p != nil && !same {
		p.lives.Store(true)
		p.leave()
	}
}

// Do sends a request and waits for its answer, as Doer says: it is sent to
// another sheep where the Failover's promise allows that.
func (r *Failover) Do(ctx context.Context, h proto.Header, payload, into []byte) (proto.Response, []byte, error) {
	return r.do(ctx, r.prepare(nil, h, payload), h, payload, into)
}

// do sends a request of which c has been noted.
func (r *Failover) do(ctx context.Context, c change, h proto.Header, payload, into []byte) (proto.Response, []byte, error) {
	if c.op == proto.OpWriteObj {
		r.countInFlight(&c, 1)
		defer r.countInFlight(&c, -1)
	}
	for attempt := 1; ; attempt++ {
		p, err := r.endpoint(ctx)
		if err != nil {
			return proto.Response{}, nil, err
		}
		if err := c.refused(); err != nil { // the lock may have been lost while there was no sheep
			p.done()
			return proto.Response{}, nil, err
		}
		resp, data, err := p.conn.Do(ctx, h, payload, into)
		p.done()
		switch {
		case err == nil && !r.asksAnother(c, resp.Result, attempt):
			if err, again := r.answered(ctx, p, c, resp.Result); !again {
				return resp, data, err
			}
		case err == nil:
			r.avoid(p, resp.Result.Err())
			p.leave()
		case ctx.Err() != nil && c.changes():
			// The sheep may do it yet, after what is asked next, unless the connection ends.
			p.leave()
			r.await(r.ctx, p)
			return resp, nil, err
		case ctx.Err() != nil, p.conn.Err() == nil: // it is not the connection
			return resp, nil, err
		default:
			p.leave()
			if !c.repeat {
				return resp, nil, err
			}
		}
		r.await(ctx, p)
	}
}

// asksAnother reports whether c goes to another sheep after this result.
func (r *Failover) asksAnother(c change, result proto.Result, attempt int) bool {
	if !r.cfg.FailFast {
		return sheep.OtherGateway.MayCure(result.Err())
	}
	stops := result == proto.ResultShutdown || result == proto.ResultKilled
	return stops && c.repeat && attempt < len(r.candidates())
}

// endpoint returns the sheep that requests go to, and waits for one if there is none.
// The caller has a request on its way from then on, and says when it is done.
func (r *Failover) endpoint(ctx context.Context) (*endpoint, error) {
	if p := r.current(); p != nil {
		return p, nil
	}
	timeout := time.NewTimer(r.cfg.Timeout)
	defer timeout.Stop()
	for {
		r.mu.Lock()
		arrived, why, next := r.arrived, r.why, r.nextRound
		r.mu.Unlock()
		if p := r.current(); p != nil {
			return p, nil
		}
		var failed <-chan struct{}
		if r.cfg.FailFast {
			failed = next.failed
			signal(r.wake)
		}
		select {
		case <-arrived:
		case <-failed:
			return nil, next.err
		case <-ctx.Done():
			return nil, fmt.Errorf("no sheep: %w: %v", context.Cause(ctx), why)
		case <-r.ctx.Done():
			return nil, context.Cause(r.ctx)
		case <-timeout.C:
			return nil, fmt.Errorf("%w: no sheep for %v: %v", sheep.ErrNetwork, r.cfg.Timeout, why)
		}
	}
}

// current returns the endpoint with one more request on its way, or nil if there is
// none. Whoever has withdrawn an endpoint sees either that request or that it was not
// let in.
func (r *Failover) current() *endpoint {
	p := r.now.Load()
	if p == nil {
		return nil
	}
	p.requests.Add(1)
	if r.now.Load() != p {
		p.done()
		return nil
	}
	return p
}

// await returns when requests no longer go to p, which has been left.
func (r *Failover) await(ctx context.Context, p *endpoint) {
	select {
	case <-p.gone:
	case <-ctx.Done():
	case <-r.ctx.Done():
	}
}
