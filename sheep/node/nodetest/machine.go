package nodetest

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/node"
	"sheepdog/sheep/rpc/auth"
	"sheepdog/sheep/store"
	"sheepdog/sheep/store/vfs/vfstest"
	"sheepdog/sheep/volume/blockdev"
)

// A Machine outlives the nodes that run on it. A test may change its fields while
// it is down. Only the goroutine of the test may call its methods.
type Machine struct {
	Config node.Config
	Disk   *vfstest.Memory // has the store, unless Config names another file system

	// DiskHook, unless it is nil, may fail the calls of the store as in vfstest.Hooked.
	DiskHook func(op vfstest.Op, name string) error

	cacheDisk *vfstest.Memory // used if Config.Cache has a size
	boots     int

	cluster *Cluster
	run     *run // nil while the machine is down
}

// A run is one call of node.Run. It wraps the driver to learn the node's incarnation.
type run struct {
	cluster.Driver
	incarnation sheep.Incarnation // set before the node is ready
	parts       node.Parts        // set before the node is ready

	lag, lagAtOnce atomic.Int64 // each a time.Duration; see Lag
	leaseless      atomic.Bool  // see SuspendLease

	breakCache   context.CancelCauseFunc
	stop, unplug context.CancelFunc
	done         chan error // gets the result of node.Run
}

func (r *run) Run(ctx context.Context, self cluster.Self, m cluster.Machine) error {
	r.incarnation = self.Incarnation
	return r.Driver.Run(ctx, self, lagging{m, &r.lag, &r.lagAtOnce})
}

func (r *run) Lease() error {
	if r.leaseless.Load() {
		return fmt.Errorf("%w: the lease has lapsed", sheep.ErrCluster)
	}
	return r.Driver.Lease()
}

// SuspendLease takes the lease from the running node for d. The node stays a member.
func (m *Machine) SuspendLease(d time.Duration) {
	r := m.run
	r.leaseless.Store(true)
	time.AfterFunc(d, func() { r.leaseless.Store(false) })
}

// A lagging state machine delays one entry of the log.
type lagging struct {
	cluster.Machine
	lag, lagAtOnce *atomic.Int64
}

func (l lagging) Apply(e cluster.Entry) {
	time.Sleep(time.Duration(l.lagAtOnce.Swap(0)))
	if e.Kind != cluster.EntryMessage {
		time.Sleep(time.Duration(l.lag.Swap(0)))
	}
	l.Machine.Apply(e)
}

// Lag makes the running node learn of the next join or leave d late, and so of all later
// entries of the cluster log. The node serves on meanwhile.
func (m *Machine) Lag(d time.Duration) { m.run.lag.Store(int64(d)) }

// LagAtOnce is Lag from the next entry of any kind on.
func (m *Machine) LagAtOnce(d time.Duration) { m.run.lagAtOnce.Store(int64(d)) }

// Start starts a node on the machine and returns when it is ready.
func (m *Machine) Start() {
	m.cluster.t.Helper()
	if err := m.TryStart(); err != nil {
		m.cluster.t.Fatalf("start node %v: %v", m.Config.Addr, err)
	}
}

// TryStart is Start for a node that may fail to start. A node that the cluster asks to join again
// does so, as the daemon does.
func (m *Machine) TryStart() error {
	c := m.cluster
	ctx, stop := context.WithCancel(context.Background())
	plugged, unplug := context.WithCancel(context.Background())
	r := &run{Driver: c.log.Driver(), stop: stop, unplug: unplug, done: make(chan error, 1)}
	cfg, self := m.Config, host{plugged, m.Config.Addr}
	if cfg.Store.FS == nil {
		cfg.Store.FS = m.Disk
	}
	if m.DiskHook != nil {
		cfg.Store.FS = vfstest.Hooked(cfg.Store.FS, m.DiskHook)
	}
	cacheWorks, breakCache := context.WithCancelCause(plugged)
	r.breakCache, cfg.Cache.Boot = breakCache, strconv.Itoa(m.boots)
	cfg.Cache.FS = vfstest.Hooked(m.cacheDisk, func(vfstest.Op, string) error { return context.Cause(cacheWorks) })
	cfg.Attach = func(p node.Parts) { r.parts = p }
	cfg.Driver = func(func() bool) (cluster.Driver, error) { return r, nil }
	cfg.Listen = func(_ context.Context, addr string) (net.Listener, error) { return c.net.listen(self, addr), nil }
	cfg.Dial = func(ctx context.Context, to netip.AddrPort) (net.Conn, error) { return c.net.dial(ctx, self, to) }
	ready := make(chan struct{})
	go func() {
		defer unplug()
		isReady := sync.OnceFunc(func() { close(ready) })
		err := node.Run(ctx, cfg, isReady)
		for errors.Is(err, cluster.ErrRejoin) {
			r.Driver = c.log.Driver()
			err = node.Run(ctx, cfg, isReady)
		}
		r.done <- err
	}()
	select {
	case <-ready:
		m.run = r
		return nil
	case err := <-r.done:
		return err
	}
}

// Running reports whether the test has started a node and has not ended it.
func (m *Machine) Running() bool { return m.run != nil }

// Parts returns the parts of the running node, so that a test can enter the chain at any link.
func (m *Machine) Parts() node.Parts { return m.run.parts }

// Host returns the request path of the running node, as its NBD server uses it.
func (m *Machine) Host() blockdev.LocalHost { return m.run.parts.Host }

// Store returns the store of the running node. The node does not learn of a change that
// a test makes there, so copies can be made to differ.
func (m *Machine) Store() *store.Store { return m.run.parts.Store }

// Stop ends the node in order, as SIGTERM does. It does nothing if the machine is down.
func (m *Machine) Stop() {
	m.cluster.t.Helper()
	if m.Running() {
		m.BeginStop()
		m.Wait()
	}
}

// BeginStop is Stop for a running node, without the Wait.
func (m *Machine) BeginStop() { m.run.stop() }

// Wait returns when the node has ended. It fails the test unless that was a clean stop.
func (m *Machine) Wait() {
	m.cluster.t.Helper()
	if err := <-m.run.done; err != nil {
		m.cluster.t.Errorf("node %v has ended with: %v", m.Config.Addr, err)
	}
	m.run = nil
}

// Crash takes the power from the machine. Its disk loses all that was not synced.
func (m *Machine) Crash() {
	m.Kill()
	m.cacheDisk = m.cacheDisk.Crash(rand.New(rand.NewPCG(uint64(m.boots), 0)))
	m.boots++
}

// BreakCacheDisk makes the disk of the object cache return err until the node ends.
func (m *Machine) BreakCacheDisk(err error) { m.run.breakCache(err) }

// Kill is Crash, except that the object cache finds all its files again, as after SIGKILL.
func (m *Machine) Kill() {
	m.run.unplug()
	m.cluster.log.Expel(m.run.incarnation, "power failure")
	m.Disk = m.Disk.Crash(nil)
	<-m.run.done
	m.run = nil
}

// Admin returns the cluster as dog sees it through this machine. It does not reconnect
// to a node that has restarted.
func (m *Machine) Admin() *remote.Cluster {
	as := auth.Credentials{Keys: m.Config.Access.Keys, Role: sheep.RoleAdmin}
	dial := func(ctx context.Context, addr string) (remote.Conn, error) { return m.cluster.dialAs(ctx, addr, as) }
	return remote.New(dial, m.Config.Addr.String(), func(*remote.ConnectError) {})
}
