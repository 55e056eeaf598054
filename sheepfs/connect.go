package sheepfs

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"syscall"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/client/failover"
	"sheepdog/sheep/rpc"
	"sheepdog/sheep/rpc/auth"
	"sheepdog/sheep/rpc/proto"
)

// probeTimeout is how long a sheep may be silent before the tree asks another one.
const probeTimeout = 5 * time.Second

// retryPause lies between two attempts to reach the first sheep.
const retryPause = 100 * time.Millisecond

// connect returns the client for everything but the contents of volumes. Volumes have a
// client of their own: their requests wait for a sheep, and must not delay a listing.
func connect(ctx context.Context, cfg Config) (*failover.Client, error) {
	addr, err := hostPort(cfg.Server)
	if err != nil {
		return nil, err
	}
	c := failover.New(addr, failover.Config{Dial: cfg.dial, Timeout: cfg.Timeout, ProbeTimeout: probeTimeout, FailFast: true})
	if err := awaitSheep(ctx, c, cfg.Wait); err != nil {
		c.Close()
		if errors.Is(err, sheep.ErrDenied) && cfg.Keys.Open() {
			err = fmt.Errorf("sheep at %s: %w", addr, cfg.Keys.Refused())
		}
		return nil, err
	}
	return c, nil
}

// dial connects to a sheep, as an administrator if there is a key.
func (c Config) dial(ctx context.Context, addr string) (*rpc.Conn, error) {
	if err := c.Keys.Reload(); err != nil {
		c.Log.Debug("the cluster keys stay as they are", "err", err)
	}
	return rpc.DialAs(ctx, addr, auth.Credentials{Keys: c.Keys, Role: sheep.RoleAdmin})
}

// awaitSheep tries to reach a sheep for the time wait, or once if that is not positive.
func awaitSheep(ctx context.Context, c *failover.Client, wait time.Duration) error {
	if wait <= 0 {
		return c.Ready(ctx)
	}
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	for err := c.Ready(ctx); err != nil; err = c.Ready(ctx) {
		select {
		case <-time.After(retryPause):
		case <-ctx.Done():
			return fmt.Errorf("waited %v: %w", wait, err)
		}
	}
	return nil
}

// anySheep stands for the sheep that the tree is connected to.
const anySheep = "any"

// peerTimeout bounds connecting to one particular sheep.
const peerTimeout = 3 * time.Second

// cluster returns a client for a few calls. The caller closes it.
func (t *FS) cluster() *admin.Client { return t.clusterAt(anySheep) }

// clusterAt returns a client that enters the cluster through the sheep at addr.
func (t *FS) clusterAt(addr string) *admin.Client {
	return admin.New(addr, admin.Config{
		NoRedial: true, NoWait: true, Location: t.cfg.Zone,
		Notify: func(n admin.Notice) { t.log.Debug("notice", "text", n.Text) },
		Connect: func(ctx context.Context, addr string, _ auth.Credentials) (remote.Conn, error) {
			return t.dial(ctx, addr)
		},
	})
}

// asking returns a show function that gives show a client.
func (t *FS) asking(show func(context.Context, *admin.Client) (string, error)) func(context.Context) (content, error) {
	return func(ctx context.Context) (content, error) {
		c := t.cluster()
		defer c.Close()
		s, err := show(ctx, c)
		return text(s), err
	}
}

// remote returns the cluster for a few requests. The caller closes it.
func (t *FS) remote() *remote.Cluster { return t.remoteAt(anySheep) }

// remoteAt returns the cluster as entered through the sheep at addr.
func (t *FS) remoteAt(addr string) *remote.Cluster {
	return remote.New(t.dial, addr, func(e *remote.ConnectError) { t.log.Debug("no connection", "err", e) })
}

func (t *FS) dial(ctx context.Context, addr string) (remote.Conn, error) {
	if addr == anySheep {
		return markedConn{t.admin, func() error { return nil }}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, peerTimeout)
	defer cancel()
	conn, err := t.dialSheep(ctx, addr)
	if err != nil {
		return nil, err
	}
	return markedConn{conn, conn.Close}, nil
}

// A markedConn names sheepfs as the sender of its requests.
type markedConn struct {
	rpc.Doer
	close func() error // does nothing for the shared connection
}

func (c markedConn) Close() error { return c.close() }

func (c markedConn) Do(ctx context.Context, h proto.Header, payload, into []byte) (proto.Response, []byte, error) {
	h.Flags |= proto.FlagSheepfs
	return c.Doer.Do(ctx, h, payload, into)
}

// hostPort returns addr in the form that is dialled.
func hostPort(addr string) (string, error) {
	host, port, err := net.SplitHostPort(addr)
	if err != nil || host == "" {
		return "", refuse(syscall.EINVAL, "%q is not HOST:PORT", addr)
	}
	if err := checkPort(port); err != nil {
		return "", err
	}
	return net.JoinHostPort(host, port), nil
}

// checkPort refuses what is no port number.
func checkPort(s string) error {
	if n, err := strconv.ParseUint(s, 10, 16); err != nil || n == 0 {
		return refuse(syscall.EINVAL, "invalid port number %q", s)
	}
	return nil
}
