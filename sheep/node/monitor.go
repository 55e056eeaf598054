package node

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/pprof"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/mirror"
	"sheepdog/sheep/admin/schedule"
	"sheepdog/sheep/front/api"
	"sheepdog/sheep/front/metrics"
	"sheepdog/sheep/rpc/report"
	"sheepdog/sheep/rpc/wire"
)

// The bounds of the monitor, the HTTP server of --metrics.
const (
	monitorDoor         = "metrics" // its name in logs and reports
	monitorShare        = 32        // connections of one source; see wire.Door
	monitorHeaderBytes  = 16 << 10
	monitorReadTimeout  = 5 * time.Second // also of an idle connection
	monitorWriteTimeout = 30 * time.Second

	// leaderTimeout bounds a scrape's wait for the leader. Prometheus gives up after 10 s.
	leaderTimeout = time.Second
)

// startSampling samples the node's load until stop is called.
func (n *node) startSampling() (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { n.metrics.Run(ctx) })
	return func() {
		cancel()
		wg.Wait()
	}
}

// startMonitor serves the metrics, the status page and the profiles until stop is called.
// It serves before the node has joined, because an operator then wants to see why it waits.
func (n *node) startMonitor() (stop func(), err error) {
	if n.cfg.Metrics.Addr == "" {
		return func() {}, nil
	}
	l, err := net.Listen("tcp", n.cfg.Metrics.Addr)
	if err != nil {
		return nil, fmt.Errorf("open the socket of --metrics: %w", err)
	}
	n.doors.publicMonitor = wire.Public(l)
	n.log.Info("the status page and /metrics are served", "url", "http://"+l.Addr().String())
	ctx, cancel := context.WithCancel(context.Background())
	n.doors.monitor.PerSource, n.doors.monitor.Log = monitorShare, n.log.With("door", monitorDoor)
	srv := &http.Server{
		ConnState: seatClients(&n.doors.monitor, n.doors.admitListed(n.cfg.Metrics.Clients, "--metrics-clients")),
		Handler:   n.routes(ctx), ErrorLog: slog.NewLogLogger(n.log.Handler(), slog.LevelWarn),
		ReadTimeout: monitorReadTimeout, WriteTimeout: monitorWriteTimeout, MaxHeaderBytes: monitorHeaderBytes,
	}
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := srv.Serve(l); !errors.Is(err, http.ErrServerClosed) {
			n.log.Error("the node serves no metrics until it is restarted", "err", err)
		}
	})
	return func() {
		cancel()
		srv.Close()
		wg.Wait()
	}, nil
}

func (n *node) routes(ctx context.Context) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("GET /{$}", apiNode{n}.statusPage())
	mux.Handle("GET /metrics", n.metricsHandler(ctx))
	mux.Handle("GET /debug/pprof/", localOnly(pprof.Index))
	mux.Handle("GET /debug/pprof/profile", localOnly(pprof.Profile))
	mux.Handle("GET /debug/pprof/trace", localOnly(pprof.Trace))
	if n.cfg.Metrics.Token {
		return api.NewGuard(n.cluster.Registry(), n.log).Protect(mux)
	}
	return mux
}

func (n *node) metricsHandler(ctx context.Context) http.Handler {
	return n.metrics.Handler(func() metrics.State { return n.state(ctx) })
}

// localOnly keeps other machines from the profiles, which slow a node down.
func localOnly(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		from, _ := netip.ParseAddrPort(r.RemoteAddr)
		to, _ := r.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr)
		if !from.Addr().IsLoopback() && from.Addr() != to.AddrPort().Addr().Unmap() {
			http.Error(w, "sheep serves profiles only to its own machine", http.StatusForbidden)
			return
		}
		next(w, r)
	}
}

// state collects what a scrape shows. It asks no other node but the leader.
func (n *node) state(ctx context.Context) metrics.State {
	ctx, cancel := context.WithTimeout(ctx, leaderTimeout)
	defer cancel()
	s := metrics.State{
		Self: n.self, View: n.cluster.View(), Leased: n.cluster.Lease() == nil, LogIndex: n.cluster.Index(),
		VDIs: n.cluster.VDITable().VDIs(), Slow: n.requestsOlderThan(report.SlowAge), Damage: make(map[report.DamageClass]int),
		Cache: orNil(ctx, n.cacheReport), Refusals: n.doors.refusals(),
	}
	s.Latencies = n.store.Latencies()
	s.Names, _ = n.traits.Names(ctx, 0) // never fails
	if s.View.Joined {
		s.Members = orNil(ctx, n.members)
	}
	if s.View.Serving() != nil {
		return s
	}
	s.Space, s.Disks, s.Scrub = orNil(ctx, n.space), orNil(ctx, n.diskSpaces), orNil(ctx, n.scrubState)
	s.Schedules = localRecords[schedule.Schedule](n, schedule.Kind)
	s.Mirrors = localRecords[mirror.Mirror](n, mirror.Kind)
	s.Healing, s.Waiting = orNil(ctx, n.healing), orNil(ctx, n.waiting)
	for _, d := range n.recovery.Damage() {
		s.Damage[d.Class]++
	}
	return s
}

// orNil returns a report, or nil if its source fails.
func orNil[R report.Report](ctx context.Context, source report.Source[R]) *R {
	r, err := source(ctx, 0)
	if err != nil {
		return nil
	}
	return &r
}

func (n *node) load(context.Context, sheep.VDIID) (report.Load, error) {
	return n.metrics.Load(), nil
}

func (n *node) process(context.Context, sheep.VDIID) (report.Process, error) {
	if p, ok := n.cfg.LogLevel.(Process); ok {
		return p.Describe(), nil
	}
	return report.Process{}, nil
}

// seatClients returns the http.Server.ConnState that gives each admitted connection a seat at a
// door. A connection is expendable while it has no request.
func seatClients(door *wire.Door, admits func(net.Conn) bool) func(net.Conn, http.ConnState) {
	type client struct {
		seat *wire.Seat
		busy atomic.Bool
	}
	var clients sync.Map // net.Conn → *client
	return func(conn net.Conn, state http.ConnState) {
		if t, ok := conn.(*tls.Conn); ok {
			conn = t.NetConn() // whose Close does not wait for the client
		}
		known, _ := clients.LoadOrStore(conn, new(client))
		c := known.(*client)
		c.busy.Store(state == http.StateActive)
		switch state {
		case http.StateNew:
			if admits(conn) {
				c.seat = door.Enter(wire.SourceOf(conn), func() bool { return !c.busy.Load() && conn.Close() == nil })
			}
			if c.seat == nil {
				conn.Close()
			}
		case http.StateClosed, http.StateHijacked:
			c.seat.Leave()
			clients.Delete(conn)
		}
	}
}
