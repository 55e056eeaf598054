package rig

import (
	"context"
	"errors"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/load"
	"sheepdog/tests/lib/native"
)

// A Client is a disk under load.
type Client struct {
	Name string
	Load *load.Load
	Cfg  native.Config
	dev  *native.Disk
	Done chan error

	maybeLost atomic.Bool // the client takes its next flush for failed
}

// A lossyDisk fails the first flush after maybeLost was set.
type lossyDisk struct {
	*native.Disk
	maybeLost *atomic.Bool
}

func (d lossyDisk) Flush(ctx context.Context) error {
	err := d.Disk.Flush(ctx)
	if d.maybeLost.Swap(false) {
		return errors.Join(err, errors.New("writes may be lost"))
	}
	return err
}

// AssumeLossAtDisconnects makes the client assume that its unflushed writes end with its connection.
func (cl *Client) AssumeLossAtDisconnects() {
	log := cl.Cfg.Retries
	cl.Cfg.Retries = func(server string, err error) {
		cl.maybeLost.Store(true)
		log(server, err)
	}
}

// NewClients makes two disks for two kinds of client: one whose writes are
// durable when they are answered, and one that flushes now and then.
func NewClients(t *testing.T, c *harness.Cluster, seed uint64, size int64) []*Client {
	t.Helper()
	clients := []*Client{
		{Name: "through", Cfg: native.Config{Servers: c.Addrs(0)}, Load: load.New(load.Config{Seed: seed}, size)},
		{Name: "back", Cfg: native.Config{Servers: c.Addrs(1), WriteBack: true}, Load: load.New(load.Config{Seed: seed + 1, FlushEvery: 64}, size)},
	}
	for _, cl := range clients {
		c.Dog("vdi", "create", cl.Name, strconv.FormatInt(size, 10))
		cl.Cfg.Retries = func(server string, err error) { t.Logf("%s: lost %s: %v", cl.Name, server, err) }
	}
	return clients
}

// Start opens the disk and loads it until stop is closed or ctx is done.
func (cl *Client) Start(ctx context.Context, t *testing.T, stop <-chan struct{}) {
	t.Helper()
	dev, err := native.Open(ctx, cl.Cfg, cl.Name)
	if err != nil {
		t.Fatal(err)
	}
	cl.dev, cl.Done = dev, make(chan error, 1)
	go func() {
		defer dev.Close()
		cl.Done <- cl.Load.Run(ctx, stop, lossyDisk{dev, &cl.maybeLost})
	}()
}

// Verify reads the disk through every node and lets dog compare the copies.
func (cl *Client) Verify(t *testing.T, c *harness.Cluster, lost bool) {
	t.Helper()
	for i, n := range c.Nodes {
		dev, err := native.Open(t.Context(), native.Config{Servers: []string{n.Addr()}}, cl.Name)
		if err != nil {
			t.Fatal(err)
		}
		if err := cl.Load.Verify(t.Context(), dev, lost && i == 0); err != nil {
			t.Errorf("%s, read through node %d:\n%v", cl.Name, i, err)
		}
		dev.Close()
	}
	c.Check(cl.Name)
}

// Failed ends the test if a load has ended.
func Failed(t *testing.T, clients []*Client) {
	t.Helper()
	for _, cl := range clients {
		select {
		case err := <-cl.Done:
			t.Fatalf("%s: %v", cl.Name, errors.Join(err, errors.New("the load ended early")))
		default:
		}
	}
}

// RunFor loads the disks for d, then kills all sheep in the midst of it.
func RunFor(t *testing.T, c *harness.Cluster, clients []*Client, d time.Duration) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	for _, cl := range clients {
		cl.Start(ctx, t, nil)
	}
	time.Sleep(d) // the moment of the failure
	Failed(t, clients)
	c.Kill()
	cancel()
	for _, cl := range clients {
		if err := <-cl.Done; err != nil {
			t.Fatalf("%s: %v", cl.Name, err)
		}
	}
}

// Finish waits for the clients, which have been told to stop.
func Finish(t *testing.T, clients []*Client) {
	t.Helper()
	for _, cl := range clients {
		if err := <-cl.Done; err != nil {
			t.Fatalf("%s: %v", cl.Name, err)
		}
		t.Logf("%s: %s", cl.Name, cl.Load.Stats())
		if cl.Load.Writes() == 0 {
			t.Errorf("%s wrote nothing", cl.Name)
		}
	}
}

// VerifyHosts reads the disks of clients through every sheep, and lets dog
// compare all copies.
func VerifyHosts(t *testing.T, h *harness.Hosts, clients []*Client) {
	t.Helper()
	for _, cl := range clients {
		for _, n := range h.Nodes {
			dev, err := native.Open(t.Context(), native.Config{Servers: []string{n.Sock()}}, cl.Name)
			if err != nil {
				t.Fatal(err)
			}
			if err := cl.Load.Verify(t.Context(), dev, false); err != nil {
				t.Errorf("%s, read through node %d:\n%v", cl.Name, n.ID, err)
			}
			dev.Close()
		}
		h.Check(0, cl.Name)
	}
}
