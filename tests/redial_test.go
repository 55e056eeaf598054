package tests_test

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"sheepdog/tests/harness"
	"sheepdog/tests/load"
	"sheepdog/tests/nbdclient"
)

// A redialer is an NBD client like QEMU with reconnect-delay. It repeats unanswered
// requests on a new connection. An error reply is an error of the disk.
type redialer struct {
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

// newRedialer opens an export at a socket over some connections.
func newRedialer(t *testing.T, socket, export string, connections int) *redialer {
	t.Helper()
	g := &redialer{addr: "unix:" + socket, export: export, lines: make([]*redialConn, connections)}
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

func (g *redialer) close() {
	for _, l := range g.lines {
		l.mu.Lock()
		if l.now != nil {
			l.now.Close()
		}
		l.mu.Unlock()
	}
}

func (g *redialer) Size() int64 { return g.size }

func (g *redialer) ReadAt(ctx context.Context, p []byte, off int64) error {
	return g.do(ctx, func(c *nbdclient.Client) error { return c.ReadAt(ctx, p, off) })
}

func (g *redialer) WriteAt(ctx context.Context, p []byte, off int64) error {
	return g.do(ctx, func(c *nbdclient.Client) error { return c.WriteAt(ctx, p, off) })
}

func (g *redialer) Flush(ctx context.Context) error {
	return g.do(ctx, func(c *nbdclient.Client) error { return c.Flush(ctx) })
}

// do repeats a request until it is answered.
func (g *redialer) do(ctx context.Context, request func(*nbdclient.Client) error) error {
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
func (g *redialer) connection(ctx context.Context, l *redialConn) (*nbdclient.Client, error) {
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

// A steady is a disk under load that is to go on whatever happens to the nodes.
type steady struct {
	client
	stop chan struct{}
}

// steadySize is the size of the disks that are loaded so.
const steadySize = 24 << 20

// startRedialer makes a disk and has a redialer of n load it, depth requests at a time.
func startRedialer(t *testing.T, c *harness.Cluster, n *harness.Node, name string, connections, depth int) *steady {
	t.Helper()
	c.Dog("vdi", "create", name, strconv.Itoa(steadySize))
	return startSteady(t, name, newRedialer(t, nbdSocket(n), name, connections), depth)
}

// startSteady loads the device that is the disk of the name.
func startSteady(t *testing.T, name string, dev load.Device, depth int) *steady {
	t.Helper()
	l := &steady{stop: make(chan struct{}), client: client{
		name: name, load: load.New(load.Config{Seed: seed(t), Depth: depth, FlushEvery: 256}, steadySize), done: make(chan error, 1),
	}}
	go func() { l.done <- l.load.Run(t.Context(), l.stop, dev) }()
	return l
}

// finish ends the load, in which no request may have failed.
func (l *steady) finish(t *testing.T) {
	t.Helper()
	close(l.stop)
	if err := <-l.done; err != nil {
		t.Fatalf("%s: %v", l.name, err)
	}
	t.Logf("%s: %s", l.name, l.load.Stats())
	if n := l.load.FailedFlushes(); n > 0 {
		t.Errorf("%s: %d flushes failed", l.name, n)
	}
}
