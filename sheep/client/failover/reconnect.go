package failover

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/base/wait"
	"sheepdog/sheep/rpc/proto"
)

// One goroutine owns the connections of a Client. Requests never dial: they use the
// current endpoint, or wait for the next one. An endpoint becomes current only after the
// locks and the unflushed writes are restored there. So no new request can overtake a
// replayed write.
//
// The probes notice a sheep that hangs with its connection open. They also keep the list
// of nodes fresh, so the client needs only one address to begin with.

const (
	// How long between two rounds of attempts to find a sheep.
	minReconnectPause = 20 * time.Millisecond
	maxReconnectPause = time.Second

	// dialTimeout bounds connecting to a sheep.
	dialTimeout = 3 * time.Second

	// restoreTimeout bounds one replayed request. The new sheep may have to wait until
	// the cluster has expelled the old one.
	restoreTimeout = time.Minute

	// probeInterval is how often the nodes are asked for.
	probeInterval = 5 * time.Second
)

// failover connects, serves and reconnects until the Client is closed. A short-lived
// connection does not reset the backoff.
func (f *Client) failover() {
	pauses := wait.Backoff{First: minReconnectPause, Max: maxReconnectPause}
	for f.ctx.Err() == nil {
		round, preferred := f.beginRound()
		p, errs := f.find()
		if p == nil {
			f.recordFailure(errors.Join(errs...))
			round.err = errs[0]
			close(round.failed)
			f.backOff(pauses.Next())
			continue
		}
		f.enter(p, preferred)
		began := time.Now()
		f.monitor(p)
		f.withdraw(p)
		f.drain(p)
		p.close()
		if time.Since(began) > maxReconnectPause {
			pauses.Reset()
			continue
		}
		f.backOff(pauses.Next())
	}
}

// A round tries each known sheep once.
type round struct {
	failed chan struct{} // closed if no sheep was found
	err    error         // of the first sheep; set before failed is closed
}

func newRound() *round { return &round{failed: make(chan struct{})} }

// beginRound also returns the sheep that the client prefers at this moment. A request
// that comes later waits for the next round, and so never fails on old news.
func (f *Client) beginRound() (begun *round, preferred string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	begun, f.nextRound = f.nextRound, newRound()
	return begun, f.server
}

func (f *Client) backOff(pause time.Duration) {
	t := time.NewTimer(pause)
	defer t.Stop()
	select {
	case <-t.C:
	case <-f.wake:
	case <-f.ctx.Done():
	}
}

// find tries each known sheep once. It returns the first usable one, or the errors of
// all.
func (f *Client) find() (*endpoint, []error) {
	var errs []error
	for _, addr := range f.candidates() {
		p, err := f.try(addr)
		if err == nil {
			return p, nil
		}
		errs = append(errs, err)
		if f.ctx.Err() != nil {
			break
		}
	}
	return nil, errs
}

// candidates returns the addresses to try. The current sheep comes first, or last if it
// is avoided.
func (f *Client) candidates() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	all := []string{f.server}
	for _, n := range f.nodes {
		if addr := net.JoinHostPort(n.Addr.Addr().String(), strconv.Itoa(int(n.Addr.Port()))); addr != f.server {
			all = append(all, addr)
		}
	}
	if f.server == f.avoided {
		all = append(all[1:], f.server)
	}
	return all
}

// try connects to the sheep at addr, and restores locks and buffered writes there.
func (f *Client) try(addr string) (*endpoint, error) {
	ctx, cancel := context.WithTimeout(f.ctx, dialTimeout)
	defer cancel()
	conn, err := f.cfg.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	probe, err := f.cfg.Dial(ctx, addr)
	if err != nil {
		conn.Close()
		return nil, err
	}
	p := newEndpoint(addr, conn, probe)
	if err = f.list(p); err == nil {
		err = f.restore(p)
	}
	if err != nil {
		p.close()
		return nil, fmt.Errorf("sheep at %s: %w", addr, err)
	}
	return p, nil
}

// list probes p by asking for the node list. It fails if p is unusable.
func (f *Client) list(p *endpoint) error {
	ctx, cancel := context.WithTimeout(f.ctx, f.cfg.ProbeTimeout)
	defer cancel()
	h := proto.Header{Version: proto.OpGetNodeList.Version(), Op: proto.OpGetNodeList}
	room := make([]byte, proto.MaxNodes*proto.NodeSize)
	resp, data, err := p.probe.Do(ctx, h, nil, room)
	switch {
	case err != nil && f.ctx.Err() == nil && ctx.Err() != nil:
		err = fmt.Errorf("%w: no answer for %v", sheep.ErrNetwork, f.cfg.ProbeTimeout)
		f.avoid(p, err)
		return err
	case err != nil:
		return err
	case !f.cfg.FailFast && sheep.OtherGateway.MayCure(resp.Result.Err()):
		f.avoid(p, resp.Result.Err())
		return resp.Result.Err()
	case resp.Result == proto.ResultDenied:
		return sheep.ErrDenied
	case resp.Result != proto.ResultSuccess:
		return nil
	}
	if n := int(proto.DecodeNodeReply(resp.Body).Nodes); n < len(data)/proto.NodeSize {
		data = data[:n*proto.NodeSize]
	}
	nodes, err := proto.DecodeNodes(data)
	if err == nil && len(nodes) > 0 {
		f.mu.Lock()
		f.nodes = nodes
		f.mu.Unlock()
	}
	return err
}

// avoid moves p to the end of the candidates: it accepts connections but does not serve.
func (f *Client) avoid(p *endpoint, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.avoided != p.addr {
		f.cfg.Log.Warn("the sheep does not serve", "node", p.addr, "err", err)
	}
	f.avoided = p.addr
}

// recordFailure notes why there is no sheep.
func (f *Client) recordFailure(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.lastErr == nil {
		f.cfg.Log.Warn("no sheep", "err", err)
	}
	f.lastErr = err
}

// enter makes p the current endpoint and wakes the waiting requests.
func (f *Client) enter(p *endpoint, preferred string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.server != p.addr || f.lastErr != nil {
		f.cfg.Log.Info("continues with another connection", "node", p.addr)
	}
	if f.server == preferred {
		f.server = p.addr
	} else if f.server != p.addr { // Move was called during the round
		p.healthy.Store(true)
		p.leave()
	}
	f.lastErr = nil
	f.now.Store(p)
	close(f.arrived)
}

// withdraw makes requests wait for the next sheep. A write that p has answered, but that
// is not buffered yet, will be sent again.
func (f *Client) withdraw(p *endpoint) {
	p.leave()
	f.mu.Lock()
	defer f.mu.Unlock()
	f.now.Store(nil)
	close(p.gone)
	f.arrived = make(chan struct{})
	if f.ctx.Err() == nil && !p.healthy.Load() {
		f.cfg.Log.Warn("lost the sheep", "node", p.addr, "err", p.conn.Err())
	}
}

// drain waits for the requests in flight to a healthy sheep after Move. They could
// otherwise overtake requests to the next sheep.
func (f *Client) drain(p *endpoint) {
	if !p.healthy.Load() {
		return
	}
	t := time.NewTimer(f.cfg.ProbeTimeout)
	defer t.Stop()
	for p.requests.Load() > 0 {
		select {
		case <-p.idle:
		case <-p.conn.Done():
			return
		case <-t.C:
			return
		case <-f.ctx.Done():
			return
		}
	}
}

// monitor probes p until it fails or is left.
func (f *Client) monitor(p *endpoint) {
	t := time.NewTicker(probeInterval)
	defer t.Stop()
	for {
		select {
		case <-p.conn.Done():
			return
		case <-p.left:
			return
		case <-f.ctx.Done():
			return
		case <-t.C:
			if f.list(p) != nil {
				return
			}
		}
	}
}
