package node

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"time"

	"sheepdog/nbd"
	"sheepdog/sheep"
	"sheepdog/sheep/admin"
	"sheepdog/sheep/admin/mirror"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/admin/tenancy"
	"sheepdog/sheep/front/api"
	"sheepdog/sheep/front/ebs"
	"sheepdog/sheep/front/web"
	"sheepdog/sheep/rpc"
	"sheepdog/sheep/rpc/auth"
	"sheepdog/sheep/rpc/wire"
)

// An APIConfig describes the server of the HTTP API.
type APIConfig struct {
	Addr      string     // host:port; empty switches the API off
	Cert, Key string     // PEM files; without them Addr must be on the loopback
	Clients   auth.Hosts // nil means everybody

	Archive, ArchiveKey string // of the backups; see tenancy.Config

	// Listen opens the socket. If it is nil, the node uses the network of the machine.
	Listen func(ctx context.Context, addr string) (net.Listener, error)
}

// The bounds of the server of the API.
const (
	apiDoor          = "api" // its name in logs and reports
	apiShare         = 128   // connections of one source; see wire.Door
	apiHeaderBytes   = 32 << 10
	apiHeaderTimeout = 10 * time.Second // also of the handshake
	apiReadTimeout   = time.Minute      // also of an idle connection
	apiWriteTimeout  = 2 * time.Minute
)

// An apiNode is a node as the server of the API.
type apiNode struct{ *node }

// open opens the socket of the API, which serves along with the other doors.
func (n apiNode) open(ctx context.Context) error {
	cfg := n.cfg.API
	if cfg.Addr == "" {
		return nil
	}
	l, err := cfg.listen(ctx)
	if err != nil {
		return fmt.Errorf("--api: %w", err)
	}
	n.log.Info("the API is served", "addr", l.Addr(), "tls", cfg.Cert != "")
	n.doors.opened = append(n.doors.opened, l)
	n.doors.api.PerSource, n.doors.api.Log = min(apiShare, max(n.cfg.MaxFiles/32, 1)), n.log.With("door", apiDoor)
	n.doors.services = append(n.doors.services, func(ctx context.Context) error { return n.serve(ctx, l) })
	return nil
}

func (cfg APIConfig) listen(ctx context.Context) (_ net.Listener, err error) {
	var crypt *tls.Config
	if cfg.Cert != "" {
		if crypt, err = nbd.ServerTLS(cfg.Cert, cfg.Key, ""); err != nil {
			return nil, err
		}
	}
	l, err := cfg.Listen(ctx, cfg.Addr)
	switch {
	case err != nil:
		return nil, err
	case crypt != nil:
		return tls.NewListener(l, crypt), nil // offers no HTTP/2, so a connection has one request at a time
	case wire.Public(l):
		l.Close()
		return nil, fmt.Errorf("%v can be reached from other machines: use --api-tls-cert and --api-tls-key", l.Addr())
	}
	return l, nil
}

// serve serves until ctx ends. Requests in progress then get a moment to finish.
func (n apiNode) serve(ctx context.Context, l net.Listener) error {
	client := admin.New(remote.Address(n.self), admin.Config{Connect: n.connectMuted, AwaitGrowth: true})
	store := n.cluster.Registry()
	service := tenancy.New(client, tenancy.Config{Archive: n.cfg.API.Archive, ArchiveKey: n.cfg.API.ArchiveKey, Store: store, Node: n, Audit: api.Audit(n.log)})
	defer service.Close()
	server := api.New(api.Parts{
		Service: service, Guard: api.NewGuard(store, n.log), Store: store, Log: n.log,
		Node: remote.Address(n.self), Life: n.Life(), Alive: n.Alive,
	})
	defer n.mount(ctx, server)()
	server.Handle("POST "+mirror.Path+"{verb}", server.Guard.Require(tenancy.Operator, mirror.New(client, mirror.Config{Store: store}).Handler()))
	srv := &http.Server{
		Handler: server, ConnState: seatClients(&n.doors.api, n.doors.admitListed(n.cfg.API.Clients, "--api-clients")),
		BaseContext: func(net.Listener) context.Context { return ctx },
		ErrorLog:    slog.NewLogLogger(n.log.Handler(), slog.LevelDebug), // anybody can cause a failed handshake
		ReadTimeout: apiReadTimeout, ReadHeaderTimeout: apiHeaderTimeout, WriteTimeout: apiWriteTimeout, MaxHeaderBytes: apiHeaderBytes,
	}
	defer context.AfterFunc(ctx, func() { l.Close() })()
	err := srv.Serve(l)

	draining, cancel := context.WithTimeout(context.Background(), drainTimeout)
	defer cancel()
	context.AfterFunc(draining, func() { client.Close() })
	_ = srv.Shutdown(draining) // Close ends the rest
	srv.Close()
	server.Close()
	if ctx.Err() != nil && errors.Is(err, net.ErrClosed) {
		return nil
	}
	return fmt.Errorf("serve the API: %w", err)
}

// Life implements tenancy.Node.
func (n apiNode) Life() sheep.Incarnation { return n.cluster.Incarnation() }

// Settle implements tenancy.Node.
func (n apiNode) Settle(ctx context.Context, name string) error { return n.ops.Settle(ctx, name) }

// Alive implements tenancy.Node.
func (n apiNode) Alive(life sheep.Incarnation) bool {
	_, ok := n.cluster.View().Member(life)
	return ok
}

// mount adds the handlers that share the socket of the API. stop ends their work.
func (n apiNode) mount(ctx context.Context, server *api.Server) (stop func()) {
	if n.cfg.Metrics.Addr != "" {
		server.Handle("GET /metrics", server.Guard.Protect(n.metricsHandler(ctx)))
	}
	tokens := web.Tokens{ForChanges: server.Guard.Tokens, ForViews: server.Guard.ForViews}
	web.NewConsole(n.statusPage(), server.Service, tokens).Register(server.Handle)
	amazon := ebs.New(ebs.Config{Service: server.Service, Tokens: server.Guard.Tokens})
	amazon.Register(server.Handle)
	return amazon.Close
}

// statusPage returns a page that asks with new connections each time, so that it waits only once
// for a dead node.
func (n apiNode) statusPage() *web.Page {
	return web.NewPage(partsOf(n.cluster), n.fanout, func() *admin.Client {
		return admin.New(remote.Address(n.self), admin.Config{Connect: n.connectMuted, NoRedial: true})
	})
}

// connectMuted is the admin.Config.Connect of the API. The stream of events leaves out the audit
// lines of these connections, because the API writes lines that also name the token.
func (n apiNode) connectMuted(ctx context.Context, addr string, _ auth.Credentials) (remote.Conn, error) {
	conn, from, err := n.cfg.dialAsAdmin(ctx, addr)
	if err != nil {
		return nil, err
	}
	return mutedConn{conn, n.doors.audit.Mute(sheep.Client{Kind: sheep.KindNative, Addr: from.String()})}, nil
}

type mutedConn struct {
	*rpc.Conn
	unmute func()
}

func (c mutedConn) Close() error {
	defer c.unmute()
	return c.Conn.Close()
}
