package peer

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc"
	"sheepdog/sheep/rpc/auth"
	"sheepdog/sheep/rpc/proto"
)

// PoolConfig holds the choices of a Pool. The zero value works.
type PoolConfig struct {
	// Dial connects to a peer; nil means TCP.
	Dial func(ctx context.Context, addr netip.AddrPort) (net.Conn, error)

	// Keys are proved to each peer. A connection closes when its key retires.
	Keys    *auth.Keyring
	Encrypt bool // ask for TLS on connections that prove a key

	DialTimeout time.Duration // for connecting and hello together; 0 means 5 s
	MinPause    time.Duration // after the first failed attempt; 0 means 20 ms
	MaxPause    time.Duration // to which the pause doubles; 0 means 500 ms

	Log *slog.Logger // nil discards
}

func (cfg PoolConfig) withDefaults() PoolConfig {
	if cfg.Dial == nil {
		cfg.Dial = func(ctx context.Context, addr netip.AddrPort) (net.Conn, error) {
			return rpc.Dialer().DialTCP(ctx, "tcp", netip.AddrPort{}, addr)
		}
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	if cfg.DialTimeout == 0 {
		cfg.DialTimeout = 5 * time.Second
	}
	if cfg.MinPause == 0 {
		cfg.MinPause = 20 * time.Millisecond
	}
	if cfg.MaxPause == 0 {
		cfg.MaxPause = 500 * time.Millisecond
	}
	return cfg
}

// A Pool keeps one Conn to each peer. It is safe for concurrent use.
//
// A busy receiver stops reading a connection. So a request must not share one with the
// requests that wait for it, or both deadlock. Use separate Pools for owners, for peers,
// and for the requests that a peer makes while it serves one.
type Pool struct {
	hello proto.Hello
	cfg   PoolConfig
	ctx   context.Context // ends with Close; attempts to dial belong to the Pool
	stop  context.CancelCauseFunc
	wg    sync.WaitGroup

	mu    sync.Mutex
	peers map[netip.AddrPort]*entry // guarded by mu
}

// An entry is what the Pool knows of one address. Its fields are guarded by the
// Pool's mu.
type entry struct {
	conn    *Conn    // nil until dialled
	attempt *attempt // under way, or nil
	pause   time.Duration
	next    time.Time          // no attempt before
	cancel  context.CancelFunc // of the attempt
}

// An attempt to dial is shared by all who wait for it.
type attempt struct {
	done chan struct{} // closed when conn and err are set
	conn *Conn
	err  error
}

// NewPool returns a pool whose connections begin with hello.
func NewPool(hello proto.Hello, cfg PoolConfig) *Pool {
	ctx, stop := context.WithCancelCause(context.Background())
	return &Pool{
		hello: hello,
		cfg:   cfg.withDefaults(),
		ctx:   ctx,
		stop:  stop,
		peers: make(map[netip.AddrPort]*entry),
	}
}

// Conn returns the connection to the sheep at addr, dialling it if there is
// none. After a failed attempt the next one waits, longer each time; every
// caller who waits for an attempt gets its error.
func (p *Pool) Conn(ctx context.Context, addr netip.AddrPort) (*Conn, error) {
	return p.connVia(ctx, addr, netip.AddrPort{})
}

// connVia is Conn, but dials the sheep's second address first, unless that is zero. Both
// addresses share one connection, because a receiver fences the older of two.
func (p *Pool) connVia(ctx context.Context, addr, second netip.AddrPort) (*Conn, error) {
	p.mu.Lock()
	pr := p.peers[addr]
	if pr != nil && pr.conn != nil {
		select {
		case <-pr.conn.Done():
			pr.conn = nil
		default:
			conn := pr.conn
			p.mu.Unlock()
			return conn, nil
		}
	}
	if err := p.ctx.Err(); err != nil {
		p.mu.Unlock()
		return nil, rpc.ErrClosed
	}
	if pr == nil {
		pr = new(entry)
		p.peers[addr] = pr
	}
	if pr.attempt == nil {
		p.begin(addr, second, pr)
	}
	a := pr.attempt
	p.mu.Unlock()

	select {
	case <-a.done:
		return a.conn, a.err
	case <-ctx.Done():
		return nil, fmt.Errorf("connect to %s: %w", sheep.FormatAddr(addr), context.Cause(ctx))
	}
}

// Forget closes the connection to addr and forgets its past failures. Requests
// on it end with an error.
func (p *Pool) Forget(addr netip.AddrPort) {
	p.mu.Lock()
	pr := p.peers[addr]
	delete(p.peers, addr)
	p.mu.Unlock()
	pr.close()
}

// Close closes all connections and returns when every goroutine of the Pool
// has stopped. It must not be called by a completion.
func (p *Pool) Close() {
	p.mu.Lock()
	p.stop(rpc.ErrClosed)
	peers := p.peers
	p.peers = make(map[netip.AddrPort]*entry)
	p.mu.Unlock()
	for _, pr := range peers {
		pr.close()
	}
	p.wg.Wait()
	for _, pr := range peers {
		if pr.conn != nil {
			pr.conn.Close()
		}
	}
}

// close cancels the attempt and the connection of a peer that has left the Pool. It does
// not wait, so a completion may call it.
func (pr *entry) close() {
	if pr == nil {
		return
	}
	if pr.cancel != nil {
		pr.cancel()
	}
	if pr.conn != nil {
		pr.conn.Abort(rpc.ErrClosed)
	}
}

// begin starts an attempt. The caller holds mu.
func (p *Pool) begin(addr, second netip.AddrPort, pr *entry) {
	a := &attempt{done: make(chan struct{})}
	ctx, cancel := context.WithCancel(p.ctx)
	pr.attempt, pr.cancel = a, cancel
	wait := time.Until(pr.next)
	p.wg.Go(func() {
		defer cancel()
		conn, err := p.dial(ctx, addr, second, wait)
		p.end(addr, pr, a, conn, err)
	})
}

// end publishes the outcome of an attempt.
func (p *Pool) end(addr netip.AddrPort, pr *entry, a *attempt, conn *Conn, err error) {
	p.mu.Lock()
	pr.attempt = nil
	switch {
	case err != nil:
		pr.pause = min(max(2*pr.pause, p.cfg.MinPause), p.cfg.MaxPause)
		pr.next = time.Now().Add(pr.pause)
	case p.peers[addr] != pr: // forgotten meanwhile
		defer conn.Close()
		conn, err = nil, rpc.ErrClosed
	default:
		pr.conn, pr.pause = conn, 0
	}
	p.mu.Unlock()
	a.conn, a.err = conn, err
	close(a.done)
}

// dial waits and connects, by the second address if that works.
func (p *Pool) dial(ctx context.Context, addr, second netip.AddrPort, wait time.Duration) (*Conn, error) {
	if wait > 0 {
		timer := time.NewTimer(wait)
		defer timer.Stop()
		select {
		case <-timer.C:
		case <-ctx.Done():
			return nil, rpc.ErrClosed
		}
	}
	if !second.IsValid() {
		return p.connect(ctx, addr)
	}
	conn, secondErr := p.connect(ctx, second)
	if secondErr == nil {
		limitSilence(conn.nc)
		return conn, nil
	}
	conn, err := p.connect(ctx, addr)
	if err == nil {
		p.cfg.Log.Warn("fallback to the main address: the second one does not answer", "node", addr, "err", secondErr)
	}
	return conn, err
}
