package world

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/netip"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"sheepdog/cache"
	"sheepdog/nbd"
	"sheepdog/sheep/base/nvme"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/cluster/driver/gossip"
	"sheepdog/sheep/node"
	"sheepdog/sheep/rpc/auth"
	"sheepdog/sheep/sheeptest/memnet"
	"sheepdog/sheep/store"
	"sheepdog/sheep/store/vfs"
	"sheepdog/sheep/store/vfs/vfstest"
)

const (
	nativePort = 7000
	nbdPort    = 10809
	driveSize  = 8 << 30
)

// A machine runs one sheep, and starts it again when the cluster has expelled it.
type machine struct {
	w      *world
	name   string
	number int            // from 1 on; also that of its process, see enterProcess
	addr   netip.AddrPort // also its name in the network
	bay    vfstest.Bay

	mu          sync.Mutex
	proc        *process        // guarded by mu; nil while no sheep runs
	disk, cache *vfstest.Memory // guarded by mu
	boots       int             // guarded by mu
	cutUntil    time.Time       // guarded by mu; the memorylog.Log is out of reach
	hangsUntil  time.Time       // guarded by mu; no sync ends
	lag         time.Duration   // guarded by mu; of the next entry of the log
}

// A process is one call of node.Run.
type process struct {
	host   *memnet.Host
	parts  *node.Parts // guarded by the machine's mu
	stop   context.CancelFunc
	alive  context.Context
	kill   context.CancelFunc
	exited chan struct{}

	will atomic.Pointer[gossip.Will] // as its sentinel has it

	stopping   atomic.Bool // it has got SIGTERM
	unrecorded atomic.Bool // it could not tell the log of its stop: it had yet to join, or found no majority
}

func newMachine(w *world, i int) *machine {
	return &machine{
		w: w, name: fmt.Sprintf("node%d", i+1), number: i + 1, disk: vfstest.NewMemory(driveSize), cache: vfstest.NewMemory(driveSize),
		addr: netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 0, byte(i + 1)}), nativePort),
	}
}

// start starts a sheep, unless one runs.
func (m *machine) start() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.proc != nil {
		return
	}
	p := &process{host: m.w.net.Host(m.addr), exited: make(chan struct{})}
	ctx, stop := context.WithCancel(context.Background())
	p.stop = stop
	p.alive, p.kill = context.WithCancel(context.Background())
	m.proc = p
	cfg := m.config(p)
	go func() {
		defer close(p.exited)
		enterProcess(m.number)
		err := node.Run(ctx, cfg, func() {})
		if m.bury(p) && ctx.Err() == nil {
			m.exited(err)
		}
	}()
}

// exited handles a sheep that has ended by itself.
func (m *machine) exited(err error) {
	if !errors.Is(err, node.ErrExpelled) {
		m.w.fail(about{}, "%s has ended by itself: %v", m.name, err)
	}
	m.w.note(m.name, "was expelled, and starts again")
	m.start()
}

// bury takes its network and its disks from p. It returns false if that was done before.
// What is left of the process goes on with disks that nobody else sees.
func (m *machine) bury(p *process) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if p == nil || m.proc != p {
		return false
	}
	p.host.Kill()
	p.kill()
	m.proc, m.disk, m.cache = nil, m.disk.Clone(), m.cache.Clone()
	return true
}

func (m *machine) process() *process {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.proc
}

// kill ends the sheep as SIGKILL does. Its sentinel then tells the voters.
func (m *machine) kill() {
	p := m.process()
	m.halt()
	if p == nil || p.will.Load() == nil {
		return
	}
	sentinel := m.w.net.Host(m.addr)
	go func() {
		defer sentinel.Kill()
		p.will.Load().Execute(sentinel.ListenPacket(0))
	}()
}

// halt ends all processes of the machine.
func (m *machine) halt() {
	m.bury(m.process())
	m.w.crash()
}

// cutPower kills the sheep. The disks keep a random part of what was not synced, or nothing.
// What it has sent may still be in a router, or may never have left.
func (m *machine) cutPower(d dice) {
	if p := m.process(); p != nil && !d.oneIn(3) {
		p.host.Discard()
	}
	m.halt()
	luck := pick(d, nil, d.Rand)
	m.change(func() { m.disk, m.cache, m.boots = m.disk.Crash(luck), m.cache.Crash(luck), m.boots+1 })
}

// stop ends the sheep as SIGTERM does, and waits for that.
func (m *machine) stop() {
	if p := m.process(); p != nil {
		parts, ok := m.parts()
		p.unrecorded.Store(!ok || !parts.Cluster.View().Joined)
		p.stopping.Store(true)
		p.stop()
		m.w.within(m.name+" to stop", func() { <-p.exited })
	}
}

// change runs fn under the mutex.
func (m *machine) change(fn func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	fn()
}

func (m *machine) logReachable() time.Time {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.cutUntil
}

// parts returns those of the sheep, if one runs.
func (m *machine) parts() (node.Parts, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.proc == nil || m.proc.parts == nil {
		return node.Parts{}, false
	}
	return *m.proc.parts, true
}

// config returns the configuration of p. The caller holds mu.
func (m *machine) config(p *process) node.Config {
	plan, disk := m.w.plan, m.slow(m.disk)
	cfg := node.Config{
		Dir: "/srv/sheep", Addr: m.addr, Zone: plan.zone(m.number), Gateway: plan.gateway && m.number == plan.nodes,
		Defaults: node.Defaults{HealDelay: plan.healDelay, Locks: true}, Log: m.logger(),
		Store:  store.Config{FS: disk, OpenDisk: m.drives(), SegmentSize: 256 << 10, Segments: 3},
		Attach: func(parts node.Parts) { m.change(func() { p.parts = &parts }) },
		Driver: func(func() bool) (cluster.Driver, error) { return m.driver(p, disk) },
		Sockets: node.Sockets{
			Dial:   p.host.Dial,
			Listen: func(_ context.Context, addr string) (net.Listener, error) { return p.host.ListenAt(addr) },
		},
		NBD: node.NBDConfig{
			Addrs: make([]nbd.Address, 1), Insecure: true, MaxConns: 128,
			Listen: func(context.Context, nbd.Address) ([]net.Listener, error) {
				return []net.Listener{p.host.Listen(nbdPort)}, nil
			},
		},
	}
	cfg.Traits.Class = plan.class(m.number)
	if plan.drives > 1 && !cfg.Gateway {
		for i := range plan.drives {
			cfg.Store.Disks = append(cfg.Store.Disks, drivePath(i))
		}
	}
	if plan.nvme {
		cfg.NVMe = node.NVMeConfig{
			Addrs: []string{netip.AddrPortFrom(m.addr.Addr(), nvme.DefaultPort).String()}, Clients: auth.Hosts{netip.MustParsePrefix("10.1.0.0/16")},
			Listen: func(context.Context, string) (net.Listener, error) { return p.host.Listen(nvme.DefaultPort), nil },
		}
	}
	if plan.slowRecovery {
		cfg.Recovery.Rate = 1 << objectShift
	}
	if plan.cache {
		cfg.Cache = node.CacheConfig{Config: cache.Config{Size: 2 * cache.MinSize, Boot: strconv.Itoa(m.boots)}, FS: m.slow(m.cache)}
	}
	return cfg
}

// drives opens the drives of the machine. A sync fails if its drive drops off while it takes its
// time. The caller holds mu.
func (m *machine) drives() func(name string) (vfs.FS, error) {
	open := m.bay.Disks(m.disk)
	return func(name string) (vfs.FS, error) {
		drive, err := open(name)
		if err != nil {
			return nil, err
		}
		return m.slow(drive), nil
	}
}

// slow returns a disk whose syncs take time. An unseeded runtime cannot have that: its clock
// stands still while a goroutine waits for a mutex.
func (m *machine) slow(disk vfs.FS) vfs.FS {
	return vfstest.Hooked(disk, func(op vfstest.Op, _ string) error {
		if seeded && (op == vfstest.OpSync || op == vfstest.OpDataSync || op == vfstest.OpSyncDir || op == vfstest.OpSyncAll) {
			var hang time.Duration
			m.change(func() { hang = time.Until(m.hangsUntil) })
			time.Sleep(max(hang, rand.N(m.w.plan.slowSync+1)))
		}
		return nil
	})
}

func (m *machine) logger() *slog.Logger {
	if m.w.nodeLog == nil {
		return slog.New(slog.DiscardHandler)
	}
	clock := func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == slog.TimeKey {
			a.Value = slog.StringValue(fmt.Sprintf("%.4f", time.Since(m.w.began).Seconds()))
		}
		return a
	}
	return slog.New(slog.NewTextHandler(m.w.nodeLog, &slog.HandlerOptions{Level: slog.LevelDebug, ReplaceAttr: clock})).With("self", m.name)
}
