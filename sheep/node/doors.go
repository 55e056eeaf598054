package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"sync"
	"sync/atomic"

	"sheepdog/nbd"
	"sheepdog/sheep/front/audit"
	"sheepdog/sheep/front/export"
	"sheepdog/sheep/front/native"
	"sheepdog/sheep/front/nvmet"
	"sheepdog/sheep/front/vhostuser"
	"sheepdog/sheep/rpc/auth"
	"sheepdog/sheep/rpc/wire"
)

// doors are the servers of a node, their sockets, and the rules for who may use them.
type doors struct {
	cfg     *Config
	log     *slog.Logger
	gate    *auth.Gate
	volumes *export.Volumes
	native  *native.Server
	monitor wire.Door
	api     wire.Door
	audit   *audit.Tail

	nbd   atomic.Pointer[nbd.Server]   // nil until NBD is open; the monitor serves earlier
	nvme  atomic.Pointer[nvmet.Server] // likewise
	ports nvmePorts

	publicMonitor, publicNBD bool // the door listens beyond the loopback; set before the native door serves

	// Set by open.
	listeners []net.Listener                // of the native protocol
	public    bool                          // one of them listens beyond the loopback
	opened    []net.Listener                // of all protocols
	services  []func(context.Context) error // export volumes until their context ends
}

// open opens all sockets. It runs before the join, so a busy port costs no epoch.
func (d *doors) open(ctx context.Context) (err error) {
	defer func() {
		if err != nil {
			closeAll(d.opened)
		}
	}()
	if err := d.openVhostUser(); err != nil {
		return err
	}
	if err := d.openNative(ctx); err != nil {
		return err
	}
	if err := d.openNBD(ctx); err != nil {
		return err
	}
	if err := d.openNVMe(ctx); err != nil {
		return err
	}
	d.announceAccess()
	return nil
}

func closeAll(listeners []net.Listener) {
	for _, l := range listeners {
		l.Close()
	}
}

func (d *doors) openVhostUser() error {
	files := max(d.cfg.MaxFiles/32, 1) // for the sockets, and again for their connections
	d.services = append(d.services, func(ctx context.Context) error {
		d.volumes.ServeVhostUser(ctx, d.cfg.VhostUser, vhostuser.Config{MaxFiles: files, DrainTimeout: drainTimeout, Log: d.log})
		return nil
	})
	return d.cfg.VhostUser.MakeDir()
}

func (d *doors) openNative(ctx context.Context) error {
	host := ""
	if d.cfg.Bind.IsValid() {
		host = d.cfg.Bind.String()
	}
	addrs := []string{
		net.JoinHostPort(host, fmt.Sprint(d.cfg.Addr.Port())),
		"unix:" + filepath.Join(d.cfg.Dir, "sock"),
	}
	if io := d.cfg.IOAddr; io.IsValid() && (io.Port() != d.cfg.Addr.Port() || host != "" && io.Addr() != d.cfg.Bind) {
		addrs = append(addrs, io.String())
	}
	for _, addr := range addrs {
		l, err := d.cfg.Listen(ctx, addr)
		if err != nil {
			return err
		}
		d.listeners, d.opened = append(d.listeners, l), append(d.opened, l)
	}
	return nil
}

// export serves the doors other than the native one until ctx ends. If one of them fails
// earlier, export passes the error to failed, and returns it in the end.
func (d *doors) export(ctx context.Context, failed func(error)) error {
	errs := make([]error, len(d.services))
	var serving sync.WaitGroup
	for i, serve := range d.services {
		serving.Go(func() {
			switch err := serve(ctx); {
			case err == nil:
			case ctx.Err() != nil:
				d.log.Warn("some clients have to repeat requests that this node could not finish", "err", err)
			default:
				errs[i] = err
				failed(err)
			}
		})
	}
	serving.Wait()
	return errors.Join(errs...)
}
