package failover

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/base/wait"
	"sheepdog/sheep/rpc"
)

// An endpoint is one sheep in use. Probes have their own connection, so that they never
// queue behind disk I/O.
type endpoint struct {
	conn    *rpc.Conn
	probe   *rpc.Conn
	addr    string
	left    chan struct{} // closed when it has been given up
	gone    chan struct{} // closed when requests no longer go there
	once    sync.Once     // for left
	healthy atomic.Bool   // it was left by Move, not for a failure

	requests atomic.Int64  // on their way
	idle     chan struct{} // signalled when requests drops to 0
}

func newEndpoint(addr string, conn, probe *rpc.Conn) *endpoint {
	return &endpoint{
		conn: conn, probe: probe, addr: addr,
		left: make(chan struct{}), gone: make(chan struct{}), idle: make(chan struct{}, 1),
	}
}

// done ends a request.
func (p *endpoint) done() {
	if p.requests.Add(-1) == 0 {
		wait.Signal(p.idle)
	}
}

func (p *endpoint) close() {
	p.conn.Close()
	p.probe.Close()
}

// leave gives the endpoint up.
func (p *endpoint) leave() { p.once.Do(func() { close(p.left) }) }

// endpoint returns the current endpoint, and waits if there is none. The caller calls
// done when its request has ended.
func (f *Client) endpoint(ctx context.Context, failFast bool) (*endpoint, error) {
	if p := f.current(); p != nil {
		return p, nil
	}
	timeout := time.NewTimer(f.cfg.Timeout)
	defer timeout.Stop()
	for {
		f.mu.Lock()
		arrived, lastErr, next := f.arrived, f.lastErr, f.nextRound
		f.mu.Unlock()
		if p := f.current(); p != nil {
			return p, nil
		}
		var failed <-chan struct{}
		if failFast {
			failed = next.failed
			wait.Signal(f.wake)
		}
		select {
		case <-arrived:
		case <-failed:
			return nil, next.err
		case <-ctx.Done():
			return nil, fmt.Errorf("no sheep: %w: %v", context.Cause(ctx), lastErr)
		case <-f.ctx.Done():
			return nil, context.Cause(f.ctx)
		case <-timeout.C:
			return nil, fmt.Errorf("%w: no sheep for %v: %v", sheep.ErrNetwork, f.cfg.Timeout, lastErr)
		}
	}
}

// current counts a request at the current endpoint and returns that, or nil. The second
// load ensures that drain misses no request.
func (f *Client) current() *endpoint {
	p := f.now.Load()
	if p == nil {
		return nil
	}
	p.requests.Add(1)
	if f.now.Load() != p {
		p.done()
		return nil
	}
	return p
}

// await returns when requests no longer go to p, which has been left.
func (f *Client) await(ctx context.Context, p *endpoint) {
	select {
	case <-p.gone:
	case <-ctx.Done():
	case <-f.ctx.Done():
	}
}
