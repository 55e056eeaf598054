package rig

import (
	"context"
	"errors"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/load"
	"sheepdog/tests/lib/nbdclient"
)

// A Redialer is an NBD client like QEMU with reconnect-delay. It repeats unanswered
// requests on a new connection. An error reply is an error of the disk.
type Redialer struct {
	addr, export string
	durable      bool // every write carries FUA

	size  int64
	lines []*redialConn
	turn  atomic.Uint32
}

// A redialConn is one of a redialer's connections, made anew when it is lost.
type redialConn struct {
	mu  sync.Mutex
	now *nbdclient.Client // guarded by mu; nil if it is to be made
}

// NewRedialer opens an export at a socket over some connections.
func NewRedialer(t *testing.T, socket, export string, connections int) *Redialer {
	t.Helper()
	g := &Redialer{addr: "unix:" + socket, export: export, lines: make([]*redialConn, connections)}
	for i := range g.lines {
		g.lines[i] = new(redialConn)
		dev, err := g.connection(t.Context(), g.lines[i])
		if err != nil {
			t.Fatal(err)
		}
		g.size = dev.Size()
	}
	t.Cleanup(g.close)
	return g
}

func (g *Redialer) close() {
	for _, l := range g.lines {
		l.mu.Lock()
		if l.now != nil {
			l.now.Close()
		}
		l.mu.Unlock()
	}
}

// Size implements load.Device.
func (g *Redialer) Size() int64 { return g.size }

// ReadAt implements load.Device.
func (g *Redialer) ReadAt(ctx context.Context, p []byte, off int64) error {
	return g.do(ctx, func(c *nbdclient.Client) error { return c.ReadAt(ctx, p, off) })
}

// WriteAt implements load.Device.
func (g *Redialer) WriteAt(ctx context.Context, p []byte, off int64) error {
	return g.do(ctx, func(c *nbdclient.Client) error { return c.WriteAt(ctx, p, off) })
}

// Flush implements load.Device.
func (g *Redialer) Flush(ctx context.Context) error {
	return g.do(ctx, func(c *nbdclient.Client) error { return c.Flush(ctx) })
}

// do repeats a request until it is answered.
func (g *Redialer) do(ctx context.Context, request func(*nbdclient.Client) error) error {
	l := g.lines[int(g.turn.Add(1))%len(g.lines)]
	for {
		c, err := g.connection(ctx, l)
		if err != nil {
			return err
		}
		err = request(c)
		if !errors.Is(err, nbdclient.ErrLost) || ctx.Err() != nil {
			return err
		}
		l.mu.Lock()
		if l.now == c {
			l.now = nil
		}
		l.mu.Unlock()
	}
}

// connection returns the client of l, and waits for a server if there is none.
func (g *Redialer) connection(ctx context.Context, l *redialConn) (*nbdclient.Client, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for l.now == nil {
		c, err := nbdclient.Dial(ctx, g.addr, g.export)
		if err == nil {
			c.Durable = g.durable
			l.now = c
			break
		}
		select {
		case <-ctx.Done():
			return nil, errors.Join(context.Cause(ctx), err)
		case <-time.After(50 * time.Millisecond): // between two attempts to connect
		}
	}
	return l.now, nil
}

// A Steady is a disk under load that is to go on whatever happens to the nodes.
type Steady struct {
	Client
	stop chan struct{}
}

// SteadySize is the size of the disks that are loaded so.
const SteadySize = 24 << 20

// StartRedialer makes a disk and has a redialer of n load it, depth requests at a time.
func StartRedialer(t *testing.T, c *harness.Cluster, n *harness.Node, name string, connections, depth int) *Steady {
	t.Helper()
	c.Dog("vdi", "create", name, strconv.Itoa(SteadySize))
	return StartSteady(t, name, NewRedialer(t, NBDSocket(n), name, connections), depth)
}

// StartSteady loads the device that is the disk of the name.
func StartSteady(t *testing.T, name string, dev load.Device, depth int) *Steady {
	t.Helper()
	l := &Steady{stop: make(chan struct{}), Client: Client{
		Name: name, Load: load.New(load.Config{Seed: Seed(t), Depth: depth, FlushEvery: 256}, SteadySize), Done: make(chan error, 1),
	}}
	go func() { l.Done <- l.Load.Run(t.Context(), l.stop, dev) }()
	return l
}

// Finish ends the load, in which no request may have failed.
func (l *Steady) Finish(t *testing.T) {
	t.Helper()
	close(l.stop)
	if err := <-l.Done; err != nil {
		t.Fatalf("%s: %v", l.Name, err)
	}
	t.Logf("%s: %s", l.Name, l.Load.Stats())
	if n := l.Load.FailedFlushes(); n > 0 {
		t.Errorf("%s: %d flushes failed", l.Name, n)
	}
}

// A FileDevice is a disk that is a file.
type FileDevice struct{ File *os.File }

// Size implements load.Device.
func (d FileDevice) Size() int64 { return SteadySize }

// ReadAt implements load.Device.
func (d FileDevice) ReadAt(_ context.Context, p []byte, off int64) error {
	_, err := d.File.ReadAt(p, off)
	return err
}

// WriteAt implements load.Device.
func (d FileDevice) WriteAt(_ context.Context, p []byte, off int64) error {
	_, err := d.File.WriteAt(p, off)
	return err
}

// Flush implements load.Device.
func (d FileDevice) Flush(context.Context) error { return d.File.Sync() }
