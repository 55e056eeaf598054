package export

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"sheepdog/sheep/front/vhostuser"
	"sheepdog/sheep/rpc/wire"
)

// A VhostUserConfig says which disks a node offers as vhost-user-blk devices. The protocol
// has no names of exports, so each disk gets a socket of its own.
type VhostUserConfig struct {
	Dir   string   // of the sockets; empty switches vhost-user off
	Globs []string // patterns of the names of offered disks; none means all
	Group *int     // may use the sockets; nil leaves that to the directory
}

const (
	// maxSocketPath is the kernel's limit, in bytes.
	maxSocketPath = 107

	// socketRetry is how soon the node tries again to make a socket.
	socketRetry = 5 * time.Second
)

// socketPath returns the socket of a disk. A name may contain any byte, also a slash.
func (c VhostUserConfig) socketPath(name string) (string, error) {
	path := filepath.Join(c.Dir, url.PathEscape(name)+".sock")
	if len(path) > maxSocketPath {
		return "", fmt.Errorf("the path %s has more than %d bytes; choose a shorter directory or name", path, maxSocketPath)
	}
	return path, nil
}

// MakeDir makes the directory, and fails if no socket could be made in it. It leaves an
// existing directory as it is.
func (c VhostUserConfig) MakeDir() error {
	if c.Dir == "" {
		return nil
	}
	_, err := c.socketPath("NAME")
	if _, absent := os.Stat(c.Dir); err == nil && absent != nil {
		if err = os.MkdirAll(c.Dir, 0o700); err == nil && c.Group != nil {
			if err = wire.OpenToGroup(c.Dir, *c.Group, 0o750); err != nil {
				os.Remove(c.Dir) // or the next start would leave it closed
			}
		}
	}
	if err == nil {
		err = unix.Access(c.Dir, unix.W_OK|unix.X_OK)
	}
	if err != nil {
		return fmt.Errorf("directory %s for vhost-user sockets: %w", c.Dir, err)
	}
	return nil
}

// vhostSockets keeps a socket for each offered disk. One goroutine owns it.
type vhostSockets struct {
	cfg     VhostUserConfig
	volumes *Volumes
	server  *vhostuser.Server
	limit   int // of listeners
	log     *slog.Logger

	listeners map[string]*net.UnixListener // by the disk's name
	failed    map[string]bool              // disks without a socket; the log has said why
	serving   sync.WaitGroup
}

// ServeVhostUser serves guests until ctx ends. It keeps at most server.MaxFiles sockets. It makes
// none before the cluster serves, because a front end copes better with a missing socket than
// with a failed handshake.
func (v *Volumes) ServeVhostUser(ctx context.Context, cfg VhostUserConfig, server vhostuser.Config) {
	if cfg.Dir == "" {
		return
	}
	s := &vhostSockets{
		cfg: cfg, limit: server.MaxFiles, log: server.Log, listeners: make(map[string]*net.UnixListener),
		volumes: v,
		server:  vhostuser.NewServer(server),
	}
	defer s.serving.Wait()
	s.log.Info("volumes are exported over vhost-user", "dir", cfg.Dir)
	for ctx.Err() == nil {
		changed, begin := v.parts.Cluster.Applied(), time.Now()
		if v.parts.Cluster.View().Serving() == nil {
			s.update(ctx)
		}
		select {
		case <-time.After(10 * time.Since(begin)): // a busy log and many VDIs cost a tenth of a core at most
		case <-ctx.Done():
		}
		select {
		case <-changed:
		case <-time.After(socketRetry):
		case <-ctx.Done():
		}
	}
}

// update makes the sockets of new disks, and removes those of deleted ones.
func (s *vhostSockets) update(ctx context.Context) {
	disks, failed := make(map[string]bool), make(map[string]bool)
	for _, v := range s.volumes.list(s.cfg.Globs) {
		if v.Snapshot {
			continue
		}
		disks[v.Name] = true
		if err := s.offer(ctx, v.Name); err != nil {
			if failed[v.Name] = true; !s.failed[v.Name] {
				s.log.Warn("the volume has no vhost-user socket", "vdi", v.Name, "err", err)
			}
		}
	}
	s.failed = failed
	for name, l := range s.listeners {
		if !disks[name] {
			l.Close()
			delete(s.listeners, name)
		}
	}
}

// offer serves the disk, unless it has a socket already.
func (s *vhostSockets) offer(ctx context.Context, name string) error {
	if s.listeners[name] != nil {
		return nil
	}
	if len(s.listeners) >= s.limit {
		return fmt.Errorf("%d volumes have one; raise the limit of open files, or use --vhost-user-exports", s.limit)
	}
	path, err := s.cfg.socketPath(name)
	if err != nil {
		return err
	}
	l, err := wire.ListenUnix(ctx, path)
	if err != nil {
		return err
	}
	group := -1 // as the directory gives it
	if s.cfg.Group != nil {
		group = *s.cfg.Group
	}
	if err := wire.OpenToGroup(path, group, 0o660); err != nil {
		return errors.Join(err, l.Close())
	}
	listener := l.(*net.UnixListener)
	s.listeners[name] = listener
	s.serving.Go(func() { s.server.Serve(ctx, listener, vhostExport{s.volumes, name}) })
	return nil
}
