package node

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"slices"
	"strings"

	"sheepdog/nbd"
	"sheepdog/sheep"
	"sheepdog/sheep/rpc/auth"
	"sheepdog/sheep/rpc/wire"
)

// openNBD opens the sockets of the NBD server. NBD without TLS has no authentication. So
// openNBD refuses a socket that other machines can reach, unless TLS is required or the
// operator has accepted the risk.
func (d *doors) openNBD(ctx context.Context) error {
	cfg := d.cfg.NBD
	if len(cfg.Addrs) == 0 {
		return nil
	}
	listeners, err := cfg.listen(ctx)
	d.opened = append(d.opened, listeners...)
	if err != nil {
		return err
	}
	d.publicNBD = slices.ContainsFunc(listeners, wire.Public)
	var crypt *tls.Config
	if cfg.TLS.Cert != "" {
		if crypt, err = nbd.ServerTLS(cfg.TLS.Cert, cfg.TLS.Key, cfg.TLS.CA); err != nil {
			return err
		}
	}
	server := nbd.NewServer(d.volumes.NBD(cfg.Globs), nbd.Config{
		TLS: crypt, TLSRequire: cfg.TLS.Require, DefaultExport: cfg.DefaultExport, ReadOnly: cfg.ReadOnly,
		MaxConns: min(cfg.MaxConns, max(d.cfg.MaxFiles/16, 1)), MaxInFlight: cfg.MaxMemory, HandshakeTimeout: cfg.HandshakeTimeout,
		Admit: d.admitNBD(), DrainTimeout: drainTimeout, Log: d.log,
	})
	d.nbd.Store(server)
	d.services = append(d.services, func(ctx context.Context) error { return server.Serve(ctx, listeners...) })
	for _, l := range listeners {
		d.log.Info("volumes are exported over NBD", "addr", l.Addr())
	}
	return nil
}

// listen opens the sockets. After an error the caller closes those that it returns.
func (cfg NBDConfig) listen(ctx context.Context) (all []net.Listener, err error) {
	for _, addr := range cfg.Addrs {
		l, err := cfg.Listen(ctx, addr)
		if err != nil {
			return all, err
		}
		all = append(all, l...)
		if path, ok := strings.CutPrefix(addr.String(), "unix:"); ok && cfg.Group != nil {
			if err := wire.OpenToGroup(path, *cfg.Group, 0o660); err != nil {
				return all, fmt.Errorf("--nbd-group: %w", err)
			}
		}
	}
	for _, l := range all {
		if wire.Public(l) && !cfg.TLS.Require && !cfg.Insecure {
			return all, fmt.Errorf("NBD socket %v can be reached from other machines: use --nbd-tls=require with a certificate, or use --nbd-insecure", l.Addr())
		}
	}
	return all, nil
}

// admitNBD returns the nbd.Config.Admit of this node. NBD clients cannot prove the cluster
// key. Without a list of their own or certificates, they are admitted like native clients
// without a key.
func (d *doors) admitNBD() func(net.Conn) (func(), bool) {
	cfg, policy := d.cfg.NBD, d.cfg.Access
	if cfg.Clients != nil {
		admits := d.admitListed(cfg.Clients, "--nbd-clients")
		return func(conn net.Conn) (func(), bool) { return func() {}, admits(conn) }
	}
	if cfg.TLS.Require && cfg.TLS.CA != "" {
		return nil
	}
	const remedy = "name the clients with --nbd-clients, or use --nbd-tls=require with --nbd-tls-ca"
	if !policy.Keys.Open() && len(policy.Clients) == 0 && d.publicNBD {
		d.log.Warn("the cluster is closed, so NBD serves no other machine: " + remedy)
	}
	if len(policy.Clients) > 0 && (cfg.ReadOnly || len(cfg.Globs) > 0) {
		d.log.Warn("the hosts of --clients can write every volume over the native protocol, whatever NBD exports: " + remedy)
	}
	var refusals auth.RefusalLog
	return func(conn net.Conn) (func(), bool) {
		pass := d.gate.Enter(conn)
		if pass.Role() < sheep.RoleClient {
			refusals.Log(d.log, "refused an NBD client: "+remedy, "client", conn.RemoteAddr())
			return pass.Leave, false
		}
		return pass.Leave, true
	}
}
