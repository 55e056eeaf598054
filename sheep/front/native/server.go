package native

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/auth"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/wire"
)

// A Class groups requests by what they may wait for. Client requests wait for owners and
// peers, owner requests for peers, and peer requests for urgent ones. Urgent requests wait
// for no other node, except PEER_ALIGN: it has no data, and a node sends only a few at a time.
//
// Each class has its own memory budget, so two nodes cannot deadlock on each other's
// memory. Administration has one too, so an operator can ask why clients hang.
type Class uint8

// The classes of requests.
const (
	ClassClient Class = iota
	ClassOwner
	ClassPeer
	ClassUrgent
	ClassAdmin
	classes
)

// open reports whether the class is open to clients. The others require HELLO.
func (c Class) open() bool { return c == ClassClient || c == ClassAdmin }

// A Plan is what a Handler decides about a request before its payload is read.
type Plan struct {
	// Result, if it is not success, is the answer; the payload is skipped.
	Result proto.Result

	Class     Class
	Room      int  // bytes that the answer may take
	Inline    bool // serving it never waits
	SmallRead bool // serving it may wait, and is often quick
	Lasting   bool // it is finished even if the client goes
	Again     bool // a client that loses its connection asks for it again
}

// A Handler gives requests their meaning. Its methods may be called
// concurrently.
type Handler interface {
	// Plan must not wait. It checks h's length: the payload of a request with
	// a successful plan is allocated.
	Plan(h *proto.Header) Plan

	// Serve answers r, before or after it returns.
	Serve(r *Request)

	// Epoch returns the current epoch of the cluster.
	Epoch() sheep.Epoch

	// Closed is called when a connection has ended and all of its requests
	// have been answered.
	Closed(ctx context.Context, s *Session)
}

// DefaultConns bounds the connections of one source, and so the memory of their buffers.
const DefaultConns = 4096

// Config holds the limits of a Server. The zero value works.
type Config struct {
	// WriteOut runs before answers to deferred peer writes leave: see replica.Replica.WriteOut.
	// It may be nil.
	WriteOut func()

	Gate *auth.Gate // gives connections their roles; nil means an open node

	Conns        int           // of the clients of one source, see wire.Door; 0 means DefaultConns
	Bytes        int64         // that requests of one class may hold in all; 0 means 128 MiB
	ConnBytes    int64         // that requests of one connection may hold; 0 means 32 MiB
	ConnRequests int           // of a client in flight on one connection; 0 means 1024
	Linger       time.Duration // of the reads of a client that has stopped sending; 0 means 30 s
	Grace        time.Duration // for requests in flight at the end; 0 means 20 s
}

func (cfg Config) withDefaults() Config {
	if cfg.Gate == nil {
		cfg.Gate = auth.NewGate(auth.Policy{})
	}
	if cfg.Conns == 0 {
		cfg.Conns = DefaultConns
	}
	if cfg.Bytes == 0 {
		cfg.Bytes = 128 << 20
	}
	if cfg.ConnBytes == 0 {
		cfg.ConnBytes = 32 << 20
	}
	if cfg.ConnRequests == 0 {
		cfg.ConnRequests = 1024
	}
	if cfg.Linger == 0 {
		cfg.Linger = 30 * time.Second
	}
	if cfg.Grace == 0 {
		cfg.Grace = 20 * time.Second
	}
	return cfg
}

// cutOff is how long after Grace the server closes all remaining connections.
const cutOff = 2 * time.Second

var errStopped = fmt.Errorf("%w: the server has stopped", sheep.ErrShutdown)

// A Server serves the native protocol on any number of listeners.
type Server struct {
	handler Handler
	log     *slog.Logger
	cfg     Config

	buffers  wire.Buffers
	requests sync.Pool // of *Request
	workers  workers
	refusals auth.RefusalLog
	budgets  [classes]*wire.Budget
	watchdog wire.Watchdog
	door     wire.Door

	work     context.Context // of requests; outlives Serve's until they are finished
	stopWork context.CancelCauseFunc
	retired  atomic.Bool // clients are served no more

	mu    sync.Mutex
	conns map[*conn]struct{} // guarded by mu
}

// New returns a server of handler. It serves once.
func New(handler Handler, log *slog.Logger, cfg Config) *Server {
	s := &Server{handler: handler, log: log, cfg: cfg.withDefaults(), conns: make(map[*conn]struct{})}
	s.workers.run = s.handle
	s.door.PerSource, s.door.Log = s.cfg.Conns, log.With("door", sheep.KindNative)
	s.work, s.stopWork = context.WithCancelCause(context.Background())
	for i := range s.budgets {
		s.budgets[i] = &wire.Budget{Size: s.cfg.Bytes, FIFO: !Class(i).open(), Watchdog: &s.watchdog}
	}
	return s
}

// Serve serves the listeners until ctx ends or one of them fails. It then closes the
// listeners, stops reading, and answers the requests in flight. After Grace it cancels the
// remaining requests, and soon cuts off clients that do not read their answers.
//
// Serve returns when all its goroutines have ended. The error is that of the failed
// listener, or nil.
func (s *Server) Serve(ctx context.Context, listeners ...net.Listener) error {
	var serving sync.WaitGroup
	err := wire.Accept(ctx, s.door.Log, func(nc net.Conn) { s.start(nc, &serving) }, listeners...)
	s.eachConn((*conn).halt)
	expel := time.AfterFunc(s.cfg.Grace+cutOff, func() { s.eachConn((*conn).cut) })
	grace := time.AfterFunc(s.cfg.Grace, func() { s.stopWork(errStopped) })
	serving.Wait()
	grace.Stop()
	expel.Stop()
	s.stopWork(errStopped)
	s.workers.close()
	return err
}

// CancelInFlight cancels all current and future requests. A node calls it after it has
// left the cluster, when they could only wait in vain.
func (s *Server) CancelInFlight() { s.stopWork(errStopped) }

// start serves a new connection on a goroutine of serving.
func (s *Server) start(nc net.Conn, serving *sync.WaitGroup) {
	c := newConn(s, nc)
	if c.pass.Role() != sheep.RoleStranger { // the gate bounds strangers, so they never evict a client
		c.takeSeat()
	}
	s.mu.Lock()
	s.conns[c] = struct{}{}
	s.mu.Unlock()
	serving.Go(func() {
		c.serve()
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.conns, c)
	})
}

// eachConn calls fn for each connection while it holds s.mu. fn must not block.
func (s *Server) eachConn(fn func(*conn)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range s.conns {
		fn(c)
	}
}

// request returns an empty request.
func (s *Server) request() *Request {
	if r, ok := s.requests.Get().(*Request); ok {
		return r
	}
	return new(Request)
}

// handle passes a request that may wait to the handler.
func (s *Server) handle(r *Request) {
	if r.plan.SmallRead {
		r.began = time.Now()
	}
	s.handler.Serve(r)
}

// Listen opens a listener at addr: host:port, or unix:path as wire.ListenUnix does.
func Listen(ctx context.Context, addr string) (l net.Listener, err error) {
	if path, ok := strings.CutPrefix(addr, "unix:"); ok {
		l, err = wire.ListenUnix(ctx, path)
	} else {
		cfg := net.ListenConfig{KeepAliveConfig: net.KeepAliveConfig{
			Enable: true, Idle: 30 * time.Second, Interval: 10 * time.Second, Count: 6,
		}}
		l, err = cfg.Listen(ctx, "tcp", addr)
	}
	if err != nil {
		return nil, fmt.Errorf("listen on %s: %w", addr, err)
	}
	return l, nil
}
