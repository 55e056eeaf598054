package client

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/proto"
)

const (
	// How long between two rounds of attempts to find a sheep.
	minReconnectPause = 20 * time.Millisecond
	maxReconnectPause = time.Second

	// dialTimeout bounds connecting to a sheep.
	dialTimeout = 3 * time.Second

	// restoreTimeout bounds what a new sheep takes for one write. It may have to
	// wait until the cluster is certain that the one before is dead.
	restoreTimeout = time.Minute

	// listPause is how often the nodes are asked for.
	listPause = 5 * time.Second
)

// failover keeps the Failover with a sheep until it is closed.
func (r *Failover) failover() {
	pause := minReconnectPause
	for r.ctx.Err() == nil {
		round, preferred := r.beginRound()
		p, errs := r.find()
		if p == nil {
			r.missing(errors.Join(errs...))
			round.err = errs[0]
			close(round.failed)
			r.rest(pause)
			pause = min(2*pause, maxReconnectPause)
			continue
		}
		r.enter(p, preferred)
		began := time.Now()
		r.stay(p)
		r.withdraw(p)
		r.drain(p)
		p.close()
		if time.Since(began) > maxReconnectPause {
			pause = minReconnectPause
			continue
		}
		r.rest(pause)
		pause = min(2*pause, maxReconnectPause)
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
func (r *Failover) beginRound() (begun *round, preferred string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	begun, r.nextRound = r.nextRound, newRound()
	return begun, r.server
}

func (r *Failover) rest(pause time.Duration) {
	t := time.NewTimer(pause)
	defer t.Stop()
	select {
	case <-t.C:
	case <-r.wake:
	case <-r.ctx.Done():
	}
}

// find returns a sheep that has what is kept, trying all that are known, once.
func (r *Failover) find() (*endpoint, []error) {
	var errs []error
	for _, addr := range r.candidates() {
		p, err := r.try(addr)
		if err == nil {
			return p, nil
		}
		errs = append(errs, err)
		if r.ctx.Err() != nil {
			break
		}
	}
	return nil, errs
}

// candidates returns where a sheep may be: the last one first, unless it did not
// serve.
func (r *Failover) candidates() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	all := []string{r.server}
	for _, n := range r.nodes {
		if addr := net.JoinHostPort(n.Addr.Addr().String(), strconv.Itoa(int(n.Addr.Port()))); addr != r.server {
			all = append(all, addr)
		}
	}
	if r.server == r.avoided {
		all = append(all[1:], r.server)
	}
	return all
}

// try connects to the sheep at addr and gives it what is kept.
func (r *Failover) try(addr string) (*endpoint, error) {
	ctx, cancel := context.WithTimeout(r.ctx, dialTimeout)
	defer cancel()
	conn, err := r.cfg.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	probe, err := r.cfg.Dial(ctx, addr)
	if err != nil {
		conn.Close()
		return nil, err
	}
	p := newEndpoint(addr, conn, probe)
	if err = r.list(p); err == nil {
		err = r.restore(p)
	}
	if err != nil {
		p.close()
		return nil, fmt.Errorf("sheep at %s: %w", addr, err)
	}
	return p, nil
}

// list asks p for the nodes. What p answers is not looked at unless it is a list.
func (r *Failover) list(p *endpoint) error {
	ctx, cancel := context.WithTimeout(r.ctx, r.cfg.ProbeTimeout)
	defer cancel()
	h := proto.Header{Version: proto.OpGetNodeList.Version(), Op: proto.OpGetNodeList}
	room := make([]byte, proto.MaxNodes*proto.NodeSize)
	resp, data, err := p.probe.Do(ctx, h, nil, room)
	switch {
	case err != nil && r.ctx.Err() == nil && ctx.Err() != nil:
		err = fmt.Errorf("%w: no answer for %v", sheep.ErrNetwork, r.cfg.ProbeTimeout)
		r.avoid(p, err)
		return err
	case err != nil:
		return err
	case !r.cfg.FailFast && sheep.OtherGateway.MayCure(resp.Result.Err()):
		r.avoid(p, resp.Result.Err())
		return resp.Result.Err()
	case resp.Result != proto.ResultSuccess:
		return nil
	}
	if n := int(proto.DecodeNodeReply(resp.Body).Nodes); n < len(data)/proto.NodeSize {
		data = data[:n*proto.NodeSize]
	}
	nodes, err := proto.DecodeNodes(data)
	if err == nil && len(nodes) > 0 {
		r.mu.Lock()
		r.nodes = nodes
		r.mu.Unlock()
	}
	return err
}

// avoid notes that p is there and does not serve.
func (r *Failover) avoid(p *endpoint, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.avoided != p.addr {
		r.cfg.Log.Warn("the sheep does not serve", "node", p.addr, "err", err)
	}
	r.avoided = p.addr
}

// missing notes why there is no sheep.
func (r *Failover) missing(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.why == nil {
		r.cfg.Log.Warn("no sheep", "err", err)
	}
	r.why = err
}

// enter has requests go to p.
func (r *Failover) enter(p *endpoint, preferred string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.server != p.addr || r.why != nil {
		r.cfg.Log.Info("goes on with another connection", "node", p.addr)
	}
	if r.server == preferred {
		r.server = p.addr
	} else if r.server != p.addr { // Move was called during the round
		p.lives.Store(true)
		p.leave()
	}
	r.why = nil
	r.now.Store(p)
	close(r.arrived)
}

// withdraw has requests wait for the next sheep. What was answered by p and is not
// noted yet will be sent again.
func (r *Failover) withdraw(p *endpoint) {
	p.leave()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.now.Store(nil)
	close(p.gone)
	r.arrived = make(chan struct{})
	if r.ctx.Err() == nil && !p.lives.Load() {
		r.cfg.Log.Warn("lost the sheep", "node", p.addr, "err", p.conn.Err())
	}
}

// drain waits until p, which has been withdrawn and lives, has answered what it was
// asked. Otherwise it might do that after what the next sheep is asked.
func (r *Failover) drain(p *endpoint) {
	if !p.lives.Load() {
		return
	}
	t := time.NewTimer(r.cfg.ProbeTimeout)
	defer t.Stop()
	for p.requests.Load() > 0 {
		select {
		case <-p.idle:
		case <-p.conn.Done():
			return
		case <-t.C:
			return
		case <-r.ctx.Done():
			return
		}
	}
}

// stay returns when requests can no longer go to p.
func (r *Failover) stay(p *endpoint) {
	t := time.NewTicker(listPause)
	defer t.Stop()
	for {
		select {
		case <-p.conn.Done():
			return
		case <-p.left:
			return
		case <-r.ctx.Done():
			return
		case <-t.C:
			if r.list(p) != nil {
				return
			}
		}
	}
}
