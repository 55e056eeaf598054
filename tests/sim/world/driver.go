package world

import (
	"context"
	"net"
	"net/netip"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/cluster/driver/gossip"
	"sheepdog/sheep/cluster/driver/gossip/gossiptest"
	"sheepdog/sheep/sheeptest/memnet"
	"sheepdog/sheep/store/vfs"
	"sheepdog/tests/sim/memorylog"
)

// driver returns the cluster driver of p. The first one of the first machine founds the cluster.
func (m *machine) driver(p *process, disk vfs.FS) (cluster.Driver, error) {
	if !m.w.plan.gossip {
		return watched{m.w.log.Driver(m.name, m.logReachable), m, p}, nil
	}
	at := netip.AddrPortFrom(m.addr.Addr(), gossip.DefaultPort)
	cfg := gossip.Config{
		Bind: at, Advertise: at, NewCluster: m.number == 1 && !m.w.founded.Swap(true), Log: m.logger(),
		SnapshotAfter: m.w.plan.logLength, Trailing: m.w.plan.logLength,
		Network:     gossipNetwork{p.host},
		OpenStorage: func() (gossip.Storage, error) { return gossiptest.OpenStorage(disk) },
		Sentinel:    func(w gossip.Will) { p.will.Store(&w) },
		Clock:       func() int64 { return time.Now().UnixNano() },
	}
	for _, o := range m.w.machines {
		if o != m {
			cfg.Seeds = append(cfg.Seeds, netip.AddrPortFrom(o.addr.Addr(), gossip.DefaultPort).String())
		}
	}
	d := gossip.New(cfg)
	return struct {
		watched
		cluster.QuorumRecoverer
		cluster.Reporter
	}{watched{d, m, p}, d, d}, nil
}

// A gossipNetwork implements gossip.Network, so that the driver shares all faults with its node.
type gossipNetwork struct{ host *memnet.Host }

func (n gossipNetwork) Listen(at netip.AddrPort) (net.Listener, net.PacketConn, error) {
	return n.host.Listen(at.Port()), n.host.ListenPacket(at.Port()), nil
}

func (n gossipNetwork) Dial(ctx context.Context, addr string) (net.Conn, error) {
	to, err := netip.ParseAddrPort(addr)
	if err != nil {
		return nil, err
	}
	return n.host.Dial(ctx, to)
}

// IsLocal is false, because no node has itself for a seed.
func (gossipNetwork) IsLocal(context.Context, string, netip.Addr) bool { return false }

// A watched driver ends with its process, and shows the world what it delivers.
type watched struct {
	cluster.Driver
	m *machine
	p *process
}

func (d watched) Run(ctx context.Context, self cluster.Self, m cluster.Machine) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(d.p.alive, func() { cancel(memorylog.ErrKilled) })()
	d.m.w.processes.Store(self.Incarnation, d.p)
	err := d.Driver.Run(ctx, self, watchedMachine{m, d.m})
	if d.p.alive.Err() != nil {
		return memorylog.ErrKilled
	}
	return err
}

// Propose notes that a node which stops has waited for the log in vain.
func (d watched) Propose(ctx context.Context, data []byte) error {
	began := time.Now()
	err := d.Driver.Propose(ctx, data)
	if err != nil && d.p.stopping.Load() && time.Since(began) > lease/2 {
		d.p.unrecorded.Store(true)
	}
	return err
}

// noteLeave tells the model what the leave of a member may cost. An orderly stop costs nothing.
// But the cluster takes it for a crash if the log could not record it; see docs/internals/guarantees.md.
func (w *world) noteLeave(member sheep.Incarnation) {
	if !w.plan.harmless() {
		w.crash()
	} else if p, ok := w.processes.Load(member); ok && p.(*process).unrecorded.Load() {
		for _, d := range w.disks {
			d.model.Doubt()
		}
	}
}

type watchedMachine struct {
	cluster.Machine
	m *machine
}

func (l watchedMachine) Apply(e cluster.Entry) {
	var lag time.Duration
	l.m.change(func() { lag, l.m.lag = l.m.lag, 0 })
	time.Sleep(lag)
	if w := l.m.w; e.Kind == cluster.EntryLeave && e.Index > w.lastLeave.Load() {
		w.lastLeave.Store(e.Index)
		w.noteLeave(e.Member)
	}
	l.Machine.Apply(e)
	if p, ok := l.m.parts(); ok && e.Kind != cluster.EntryMessage {
		if v := p.Cluster.View(); v.Status == cluster.OK {
			l.m.w.fewestZones.Store(min(l.m.w.fewestZones.Load(), int64(v.Ring.Zones())))
		}
	}
}
