// Package client reads and writes the volumes of a Sheepdog cluster. Together with sheep and
// sheep/admin it promises a stable API. The packages below it do not.
//
// Dial needs the address of one node, and learns the others from it. When that node dies or
// hangs, requests continue at another one, and unflushed writes are sent there again. A program
// notices only the pause.
//
// Open attaches the program to a volume, as a guest attaches. In a cluster with locks no other
// client can write the volume until Close. A write is durable after the next Flush or Close.
//
// Errors match those of package sheep, such as sheep.ErrNoVDI and sheep.ErrVDILocked. Package
// admin creates, snapshots, clones and deletes volumes.
package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/client/failover"
	"sheepdog/sheep/rpc"
	"sheepdog/sheep/rpc/auth"
	"sheepdog/sheep/volume/blockdev"
)

// A Config holds the options of a Client. Its zero value works for an open cluster, and on a
// machine that the nodes list in --clients.
type Config struct {
	// KeyFile has the cluster key. The Client reads it for each connection, so it follows a
	// rotation.
	KeyFile string

	// Timeout is how long a request waits while no node can be reached. It then fails with
	// sheep.ErrNetwork. 0 means a minute.
	Timeout time.Duration

	// Connect opens a connection to the node at addr. If it is nil, the Client uses the network
	// of the machine.
	Connect func(ctx context.Context, addr string) (net.Conn, error)

	// Log receives the changes of the node. It may be nil.
	Log *slog.Logger
}

// dial connects to one node, and proves the key if there is one.
func (cfg Config) dial(ctx context.Context, addr string) (*rpc.Conn, error) {
	var as auth.Credentials
	if cfg.KeyFile != "" {
		keys, err := auth.LoadForClient(cfg.KeyFile, "")
		if err != nil {
			return nil, err
		}
		as = auth.Credentials{Keys: keys, Role: sheep.RoleAdmin}
	}
	if cfg.Connect == nil {
		return rpc.DialAs(ctx, addr, as)
	}
	nc, err := cfg.Connect(ctx, addr)
	if err != nil {
		return nil, fmt.Errorf("%w: connect to %s: %w", sheep.ErrNetwork, addr, err)
	}
	return rpc.Open(ctx, nc, addr, as)
}

// A Client is a program's connection to one cluster. It is safe for concurrent use.
type Client struct {
	cluster *failover.Client

	mu   sync.Mutex
	open map[*handle]struct{} // guarded by mu; nil after Close
}

// Dial connects to the cluster that has a node at addr, which is host:port or unix:path. It
// fails at once if that node does not answer or does not serve. The caller closes the Client.
func Dial(ctx context.Context, addr string, cfg Config) (*Client, error) {
	cluster := failover.New(addr, failover.Config{Timeout: cfg.Timeout, Dial: cfg.dial, Library: true, Log: cfg.Log})
	if err := cluster.Reach(ctx); err != nil {
		cluster.Close()
		return nil, err
	}
	return &Client{cluster: cluster, open: make(map[*handle]struct{})}, nil
}

// Open opens a volume for reading and writing, and attaches this program to it. It fails with
// sheep.ErrVDILocked if the volume is attached already, even through this Client. If the other
// client has vanished, Open waits until its grace time is over. ctx is for the opening only.
func (c *Client) Open(ctx context.Context, name string) (*Volume, error) {
	lock, err := c.cluster.Lock(ctx, name)
	if err != nil {
		return nil, err
	}
	disk, err := blockdev.Open(ctx, host{rpc.NewObjects(lock), lock}, name, "", 0, blockdev.Config{})
	if err != nil {
		return nil, errors.Join(err, lock.Release(context.WithoutCancel(ctx), 0))
	}
	return c.register(&handle{client: c, name: name, disk: disk, lock: lock})
}

// OpenReadOnly opens a volume, or one of its snapshots as NAME@TAG or NAME:ID. It attaches
// nothing, so it can read the volume of a running guest. ctx is for the opening only.
func (c *Client) OpenReadOnly(ctx context.Context, name string) (*Volume, error) {
	missing := sheep.ErrNoVDI
	for _, sel := range blockdev.Selections(name) {
		disk, err := blockdev.Open(ctx, host{Objects: rpc.NewObjects(c.cluster)}, sel.Name, sel.Tag, sel.SnapID, blockdev.Config{})
		switch {
		case err == nil:
			return c.register(&handle{client: c, name: name, disk: disk})
		case errors.Is(err, sheep.ErrNoTag):
			missing = sheep.ErrNoTag
		case !errors.Is(err, sheep.ErrNoVDI):
			return nil, err
		}
	}
	return nil, fmt.Errorf("open volume %q: %w", name, missing)
}

// register makes h one of the volumes that Close closes.
func (c *Client) register(h *handle) (*Volume, error) {
	v := &Volume{h, context.Background()}
	c.mu.Lock()
	closed := c.open == nil
	if !closed {
		c.open[h] = struct{}{}
	}
	c.mu.Unlock()
	if closed {
		return nil, errors.Join(fs.ErrClosed, v.Close())
	}
	return v, nil
}

func (c *Client) forget(h *handle) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.open, h)
}

// Close closes the volumes that are still open, and then the connections.
func (c *Client) Close() (err error) {
	c.mu.Lock()
	open := slices.Collect(maps.Keys(c.open))
	c.open = nil
	c.mu.Unlock()
	for _, h := range open {
		err = errors.Join(err, h.close(context.Background()))
	}
	return cmp.Or(err, c.cluster.Close())
}

// A host takes the requests of one volume to the cluster.
type host struct {
	*rpc.Objects
	lock *failover.Lock // nil for a reader
}

// MapVersion lets the volume cache its map only while no other client can write.
func (h host) MapVersion(sheep.VDIID) (version uint64, ok bool) {
	return 0, h.lock != nil && h.lock.Held()
}
