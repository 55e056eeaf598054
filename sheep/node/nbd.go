package node

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"strings"

	"sheepdog/nbd"
	"sheepdog/sheep/rpc/wire"
)

// An nbdService is the NBD server with its sockets. It is zero if NBD is off.
type nbdService struct {
	server    *nbd.Server
	listeners []net.Listener
}

// openNBD opens the sockets of the NBD server. NBD without TLS has no authentication. So
// openNBD refuses a socket that other machines can reach, unless TLS is required or the
// operator has accepted the risk.
func (n *node) openNBD(ctx context.Context) (s nbdService, err error) {
	cfg := n.cfg.NBD
	if len(cfg.Addrs) == 0 {
		return s, nil
	}
	defer func() {
		if err != nil {
			closeAll(s.listeners)
		}
	}()
	if s.listeners, err = cfg.listen(ctx); err != nil {
		return s, err
	}
	var crypt *tls.Config
	if cfg.TLS.Cert != "" {
		if crypt, err = nbd.ServerTLS(cfg.TLS.Cert, cfg.TLS.Key, cfg.TLS.CA); err != nil {
			return s, err
		}
	}
	s.server = nbd.NewServer(n.volumes.NBD(cfg.Globs), nbd.Config{
		TLS: crypt, TLSRequire: cfg.TLS.Require, DefaultExport: cfg.DefaultExport, ReadOnly: cfg.ReadOnly,
		MaxConns: min(cfg.MaxConns, max(n.cfg.MaxFiles/16, 1)), MaxInFlight: cfg.MaxMemory, HandshakeTimeout: cfg.HandshakeTimeout,
		Admit: n.admitNBD(s.listeners), DrainTimeout: drainTimeout, Log: n.log,
	})
	n.nbdServer.Store(s.server)
	for _, l := range s.listeners {
		n.log.Info("disks are exported over NBD", "addr", l.Addr())
	}
	return s, nil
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
			return all, fmt.Errorf("NBD socket %v can be reached from other machines: use --nbd-tls=require with a certificate, or say --nbd-insecure", l.Addr())
		}
	}
	return all, nil
}

// serve serves until ctx ends.
func (s nbdService) serve(ctx context.Context) error {
	if s.server == nil {
		return nil
	}
	return s.server.Serve(ctx, s.listeners...)
}
