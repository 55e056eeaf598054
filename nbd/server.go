package nbd

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"sheepdog/sheep/rpc/wire"
)

// A Server offers exports to the clients of any number of listeners.
type Server struct {
	exports Exports
	cfg     Config
	buffers wire.Buffers
	budget  wire.Budget
	door    wire.Door

	requests sync.Pool // of *request

	mu         sync.Mutex
	conns      map[*conn]struct{} // guarded by mu
	handshakes []*conn            // guarded by mu; oldest first
	draining   bool               // guarded by mu; set once
	serving    sync.WaitGroup     // connections; all are added before the drain
}

// NewServer returns a server of exports. It does nothing before Serve.
func NewServer(exports Exports, cfg Config) *Server {
	s := &Server{exports: exports, cfg: cfg.withDefaults(), conns: map[*conn]struct{}{}}
	s.budget.Size, s.budget.PerHolder = s.cfg.MaxInFlight, s.cfg.MaxInFlightConn
	s.door.PerSource, s.door.Log = s.cfg.MaxConns, s.cfg.Log.With("door", "nbd")
	s.budget.Watchdog = new(wire.Watchdog)
	s.requests.New = func() any { return newRequest() }
	return s
}

// Stats is what a Server is doing at one moment.
type Stats struct {
	Connections int   // open ones
	Handshakes  int   // of them, those that have not chosen an export yet
	InFlight    int64 // bytes taken out of the budget
}

// Stats returns what the server is doing now.
func (s *Server) Stats() Stats {
	s.mu.Lock()
	st := Stats{Connections: len(s.conns), Handshakes: len(s.handshakes)}
	s.mu.Unlock()
	st.InFlight = s.budget.Used()
	return st
}

// Refusals returns the sources that have lately asked for more than their share of the
// connections.
func (s *Server) Refusals() []wire.Refusal { return s.door.Refusals() }

// Serve accepts clients until ctx ends or a listener fails, and closes the listeners.
// Then it drains: it answers the requests that it has read, flushes all devices and
// closes the connections. After DrainTimeout it cancels the rest without answers, and
// returns an error. Call Serve only once.
func (s *Server) Serve(ctx context.Context, listeners ...net.Listener) error {
	if len(listeners) == 0 {
		return errors.New("serve nbd: no listener")
	}
	work, abort := context.WithCancelCause(context.WithoutCancel(ctx))
	defer abort(nil)
	err := wire.Accept(ctx, s.door.Log, func(nc net.Conn) { s.start(work, nc) }, listeners...)
	return errors.Join(err, s.drain(abort))
}

// start serves one client on a goroutine of its own, if there is room.
func (s *Server) start(work context.Context, nc net.Conn) {
	leave, ok := func() {}, true
	if s.cfg.Admit != nil {
		leave, ok = s.cfg.Admit(nc)
	}
	if !ok {
		nc.Close()
		leave()
		return
	}
	c := newConn(s, nc)
	seat := s.door.Enter(c.origin, func() bool { return s.evict(c) })
	if seat == nil {
		nc.Close()
		leave()
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.conns[c] = struct{}{}
	s.handshakes = append(s.handshakes, c)
	s.serving.Go(func() {
		defer leave()
		c.serve(work)
		seat.Leave()
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.conns, c)
		s.dropHandshake(c)
	})
}

// evict closes c if it is still in its handshake. Half-open connections thus cannot keep
// real clients out. No other connection is expendable, because few NBD clients reconnect.
func (s *Server) evict(c *conn) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !slices.Contains(s.handshakes, c) {
		return false
	}
	s.dropHandshake(c)
	delete(s.conns, c)
	c.raw.Close()
	return true
}

// chosen notes that c has finished its handshake. It returns false if c was
// closed before, to make room or because the server ends.
func (s *Server) chosen(c *conn) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.dropHandshake(c)
	_, ok := s.conns[c]
	return ok && !s.draining
}

func (s *Server) dropHandshake(c *conn) {
	if i := slices.Index(s.handshakes, c); i >= 0 {
		s.handshakes = slices.Delete(s.handshakes, i, i+1)
	}
}

// ending reports whether the server is draining.
func (s *Server) ending() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.draining
}

// drain ends all connections. After the timeout it closes the sockets before it cancels
// the requests. So no client receives the error of a cancelled request.
func (s *Server) drain(abort context.CancelCauseFunc) error {
	s.mu.Lock()
	s.draining = true
	for _, c := range s.handshakes {
		c.idleOut() // clients in the middle of an option are told
	}
	for c := range s.conns {
		if !slices.Contains(s.handshakes, c) {
			c.drain()
		}
	}
	s.mu.Unlock()

	done := make(chan struct{})
	go func() {
		s.serving.Wait()
		close(done)
	}()
	timeout := time.NewTimer(s.cfg.DrainTimeout)
	defer timeout.Stop()
	select {
	case <-done:
		return nil
	case <-timeout.C:
	}
	s.mu.Lock()
	n := len(s.conns)
	for c := range s.conns {
		c.raw.Close()
	}
	s.mu.Unlock()
	abort(errShutdown)
	<-done
	return fmt.Errorf("drain nbd clients: %d connections not done after %v", n, s.cfg.DrainTimeout)
}
