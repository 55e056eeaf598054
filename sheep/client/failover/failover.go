package failover

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/wire"
)

// Config holds the options of a Client. The zero value works.
type Config struct {
	// Timeout is how long a request waits for a sheep when there is none. 0
	// means a minute. The context of a request may end it before.
	Timeout time.Duration

	// ProbeTimeout is how long a sheep may take to send its node list. After that the
	// Client leaves it. 0 means ten seconds.
	ProbeTimeout time.Duration

	// Unflushed is the size in bytes of each VDI's replay buffer. 0 means 64 MiB.
	Unflushed int64

	// FailFast suits requests of administration. A request fails after one round of
	// attempts to connect, and a sheep that waits for its cluster may answer so.
	FailFast bool

	// Library makes the cluster show the holder of the locks as a library, and not as sheepfs.
	Library bool

	// Dial connects to a sheep; rpc.Dial if nil.
	Dial func(ctx context.Context, addr string) (*rpc.Conn, error)

	Log *slog.Logger // nowhere if nil
}

func (c Config) withDefaults() Config {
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
		c.Dial = rpc.Dial
	}
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	return c
}

// A Client is an rpc.Doer that uses one sheep of a cluster at a time. When that sheep dies,
// hangs or stops serving, it moves to another one from the node list. It is safe for
// concurrent use.
//
// It sends a request with an unknown outcome again if proto.Opcode.Repeatable allows
// that. Other requests, such as the creation of a VDI, end with the error of the
// connection.
//
// It keeps deferred writes in a replay buffer until a flush. If their writer has had the
// lock ever since, a new sheep gets them before any other request. Otherwise a replay
// could undo another client's write, so the Client only checks that the cluster still
// has the data. Writers therefore send their requests through a Lock.
//
// The next flush of the VDI fails, once, if the data is gone, the lock is lost, or the
// buffer has overflowed. A half-full buffer starts a flush in the background, and a full
// one makes writers wait. So a buffer overflows only if that flush fails.
type Client struct {
	cfg Config

	ctx  context.Context // ends with the Client
	stop context.CancelCauseFunc
	wg   sync.WaitGroup

	wake chan struct{} // of capacity 1; ends the pause before the next round

	now atomic.Pointer[endpoint] // where requests go; nil while there is no sheep

	mu        sync.Mutex
	arrived   chan struct{}                 // guarded by mu; closed when there is a sheep again
	nextRound *round                        // guarded by mu; has not begun
	lastErr   error                         // guarded by mu; why there was none at the last attempt
	server    string                        // guarded by mu; the sheep that is asked, or was asked last
	avoided   string                        // guarded by mu; the last sheep that hung or refused
	nodes     []sheep.Node                  // guarded by mu; of the cluster
	replay    map[sheep.VDIID]*replayBuffer // guarded by mu
	seq       uint64                        // guarded by mu; of the last buffered write
	locks     map[*Lock]struct{}            // guarded by mu
	inFlight  map[*change]struct{}          // guarded by mu; writes without an answer
	buffers   wire.Buffers
}

// New returns a Client that starts at addr, host:port. It connects in the
// background; see Ready. The caller closes it.
func New(addr string, cfg Config) *Client {
	f := &Client{
		wake:      make(chan struct{}, 1),
		nextRound: newRound(),
		cfg:       cfg.withDefaults(),
		arrived:   make(chan struct{}),
		server:    addr,
		replay:    make(map[sheep.VDIID]*replayBuffer),
		inFlight:  make(map[*change]struct{}),
		locks:     make(map[*Lock]struct{}),
	}
	f.ctx, f.stop = context.WithCancelCause(context.Background())
	f.wg.Go(f.failover)
	return f
}

// Close ends all requests with rpc.ErrClosed, and returns when everything has
// stopped. What was written and not flushed may be lost.
func (f *Client) Close() error {
	f.stop(rpc.ErrClosed)
	f.wg.Wait()
	return nil
}

// Ready waits for a sheep as a request does.
func (f *Client) Ready(ctx context.Context) error { return f.ready(ctx, f.cfg.FailFast) }

// Reach is Ready, but fails after one round of attempts to connect.
func (f *Client) Reach(ctx context.Context) error { return f.ready(ctx, true) }

func (f *Client) ready(ctx context.Context, failFast bool) error {
	p, err := f.endpoint(ctx, failFast)
	if err == nil {
		p.done()
	}
	return err
}

// Server returns the address of the sheep that is asked, or was asked last.
func (f *Client) Server() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.server
}

// Nodes returns the nodes of the cluster as they were some seconds ago.
func (f *Client) Nodes() []sheep.Node {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.nodes
}

// Move switches to the sheep at addr, or to another one if that does not answer. It
// returns at once. Requests in flight get their answers before the switch.
func (f *Client) Move(addr string) {
	f.mu.Lock()
	same := f.server == addr
	f.server = addr
	if f.avoided == addr {
		f.avoided = ""
	}
	f.mu.Unlock()
	if p := f.now.Load(); p != nil && !same {
		p.healthy.Store(true)
		p.leave()
	}
}

// Do sends a request and waits for its answer. It fails over as the comment of Client
// describes.
func (f *Client) Do(ctx context.Context, h proto.Header, payload, into []byte) (proto.Response, []byte, error) {
	return f.do(ctx, f.prepare(nil, h, payload), h, payload, into)
}

// do sends the request that prepare has described as c.
func (f *Client) do(ctx context.Context, c change, h proto.Header, payload, into []byte) (proto.Response, []byte, error) {
	if c.op == proto.OpWriteObj {
		defer f.noteInFlight(&c)()
	}
	for attempt := 1; ; attempt++ {
		p, err := f.endpoint(ctx, f.cfg.FailFast)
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
		case err == nil && !f.asksAnother(c, resp.Result, attempt):
			if err, again := f.answered(ctx, p, c, resp.Result); !again {
				return resp, data, err
			}
		case err == nil:
			f.avoid(p, resp.Result.Err())
			p.leave()
		case ctx.Err() != nil && c.changes():
			// The sheep could still apply this change after a later one. Closing the
			// connection prevents that.
			p.leave()
			f.await(f.ctx, p)
			return resp, nil, err
		case ctx.Err() != nil, p.conn.Err() == nil: // the connection is sound
			return resp, nil, err
		default:
			p.leave()
			if !c.repeat {
				return resp, nil, err
			}
		}
		f.await(ctx, p)
	}
}

// asksAnother reports whether c goes to another sheep after this result.
func (f *Client) asksAnother(c change, result proto.Result, attempt int) bool {
	if !f.cfg.FailFast {
		return sheep.OtherGateway.MayCure(result.Err())
	}
	stops := result == proto.ResultShutdown || result == proto.ResultKilled
	return stops && c.repeat && attempt < len(f.candidates())
}
