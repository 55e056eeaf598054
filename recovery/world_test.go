package recovery_test

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/gateway/fanout"
	"sheepdog/recovery"
	"sheepdog/sheep"
	"sheepdog/sheep/base/placement"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/node"
	"sheepdog/sheep/replica"
	"sheepdog/sheep/rpc/peer"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/store"
	"sheepdog/sheep/store/vfs"
	"sheepdog/sheep/store/vfs/vfstest"
)

const objectSize = 8 << 10

var disk = sheep.VDI{ID: 7, Name: "disk", Policy: sheep.Replicated(3), BlockShift: 13}

var settings = cluster.Settings{Ctime: 1, Copies: 3, BlockShift: disk.BlockShift, Store: "plain"}

// A world is real stores, replicas, recoveries and fan-outs under a scripted membership.
// It makes histories that a real cluster log makes rarely or never: many nodes fail within
// one epoch, nodes serve while most members are absent, each node installs an epoch at its
// own time. All other tests use a rig.
type world struct {
	t   *testing.T
	log *slog.Logger

	mu           sync.Mutex
	rng          *rand.Rand
	index        uint64
	epoch        sheep.Epoch
	healed       sheep.Epoch
	forced       sheep.Epoch
	disabled     bool          // recovery in the background is switched off
	hold         chan struct{} // if not nil, what recovery's reads wait for
	answers      chan struct{} // if not nil, what the answers to these reads wait for
	slow         int           // milliseconds that one change in 50 takes at most on its way
	loseUnsynced bool          // nothing that was not synced outlasts a loss of power
	maxIntents   int           // size of the intent log of daemons that start later; 0 is the default
	machines     []*machine
	members      []cluster.Member // of the epoch, though some may have died
	complete     map[sheep.Incarnation]sheep.Epoch
	views        map[sheep.Epoch][]sheep.Node

	delay      time.Duration // of healing
	absences   []cluster.Absence
	maintained map[sheep.StoreID]time.Duration // nodes that are being maintained, and how long
	drained    []sheep.Node
	moved      int // machines that got new addresses
}

// A machine outlives the daemons that run on it.
type machine struct {
	node   sheep.Node
	disk   *vfstest.Memory
	daemon *daemon // nil while it is down; guarded by world.mu

	broken atomic.Bool // the state of the copies cannot be recorded next time
}

// watched is the disk of a machine as its store sees it.
type watched struct {
	vfs.FS
	m *machine
}

func (w watched) Rename(from, to string) error {
	if to == "complete" && w.m.broken.CompareAndSwap(true, false) {
		return syscall.EIO
	}
	return w.FS.Rename(from, to)
}

// A daemon is one incarnation of a node.
type daemon struct {
	w       *world
	node    sheep.Node
	inc     sheep.Incarnation
	joined  uint64
	ctx     context.Context // ends with the daemon
	end     context.CancelCauseFunc
	store   *store.Store
	replica *replica.Replica
	rec     *recovery.Recoverer
	fan     *fanout.Fanout
	running sync.WaitGroup
	news    chan *cluster.View // what is to be installed, in order

	mu      sync.Mutex
	view    *cluster.View // guarded by mu
	changed chan struct{} // guarded by mu
}

// newWorld returns a cluster of n storage nodes, each a zone, and a gateway,
// which comes last.
func newWorld(t *testing.T, rng *rand.Rand, n int) *world {
	w := &world{t: t, rng: rng, log: slog.New(slog.DiscardHandler),
		complete: make(map[sheep.Incarnation]sheep.Epoch), views: make(map[sheep.Epoch][]sheep.Node)}
	if os.Getenv("SHEEP_TEST_LOG") != "" {
		w.log = slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelDebug}))
	}
	for i := range n + 1 {
		m := &machine{disk: vfstest.NewMemory(1 << 40), node: sheep.Node{
			Addr: netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), uint16(7000+i)), Zone: sheep.ZoneID(i + 1), VNodes: 64, Store: sheep.StoreID(i + 1),
		}}
		if i == n {
			m.node.VNodes = 0
		}
		w.machines = append(w.machines, m)
		w.start(m, true)
	}
	w.begin()
	return w
}

// start starts a daemon on the machine. It is a member from the next epoch on.
func (w *world) start(m *machine, format bool) {
	w.t.Helper()
	st, err := store.Open("", store.Config{SegmentSize: 256 << 10, Segments: 3, Reserve: 1 << 10, MaxIntents: w.maxIntents, FS: watched{m.disk, m}})
	if err != nil {
		w.t.Fatal(err)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.index++
	l := &daemon{w: w, node: m.node, inc: sheep.Incarnation(1000 + w.index), joined: w.index, store: st,
		news: make(chan *cluster.View, 1000), view: &cluster.View{Status: cluster.Wait, Self: -1}, changed: make(chan struct{})}
	l.ctx, l.end = context.WithCancelCause(context.Background())
	l.replica = replica.New(st, l.inc, l)
	l.replica.Fence(disk.ID, 1) // whoever writes
	l.rec = recovery.New(m.node, st, l.replica, wires{l}, l, recovery.Config{
		Failed: func(err error) { w.t.Errorf("%v has failed: %v", m.node, err) }, Log: w.log.With("self", m.node.Addr.Port()),
	})
	l.replica.Serve(l.rec.Tracker, l.rec, func(err error) { w.t.Errorf("the store of %v has failed: %v", m.node, err) })
	l.fan = fanout.New(l, l.replica, wires{l}, nil, w.log)
	in := &node.Installer{Self: l.inc, Store: st, Recovery: l.rec, Replica: slowReplica{l}}
	if format {
		if err := in.Format(settings, 0); err != nil {
			w.t.Fatal(err)
		}
	}
	l.running.Go(func() { _ = l.rec.Run(l.ctx) })
	l.running.Go(func() { l.install(in) })
	m.daemon = l
}

// stop ends the daemon on a machine, with or without the power. Nobody is told.
func (w *world) stop(m *machine, clean bool) {
	w.t.Helper()
	w.mu.Lock()
	l := m.daemon
	m.daemon = nil
	if !clean {
		seed := w.rng.Uint64()
		after := m.disk.Crash(nil)
		if seed%2 == 0 && !w.loseUnsynced {
			after = m.disk.Crash(rand.New(rand.NewPCG(seed, 1)))
		}
		m.disk = after
	}
	w.mu.Unlock()
	l.end(sheep.ErrShutdown)
	l.running.Wait()
	if err := l.store.Close(clean); err != nil {
		w.t.Errorf("close the store of %v: %v", m.node, err)
	}
}

// begin begins an epoch of the machines that are up.
func (w *world) begin() { w.beginWith(func() {}) }

// beginWith begins an epoch because of what fn changes.
func (w *world) beginWith(fn func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	fn()
	w.index++
	w.epoch++
	clear(w.complete)
	before := w.members
	w.members = nil
	for _, m := range w.machines {
		if l := m.daemon; l != nil {
			w.members = append(w.members, cluster.Member{Node: m.node, Incarnation: l.inc, Joined: l.joined})
		}
	}
	w.miss(before)
	w.publish()
}

// miss takes note of the members of before that are absent, and of those that
// are back. The caller holds w.mu.
func (w *world) miss(before []cluster.Member) {
	present := func(n sheep.Node) bool {
		return slices.ContainsFunc(w.members, func(m cluster.Member) bool { return m.Node.Is(n) })
	}
	replaced := func(n sheep.Node) bool {
		return slices.ContainsFunc(w.members, func(m cluster.Member) bool { return m.Node.Addr == n.Addr })
	}
	w.absences = slices.DeleteFunc(w.absences, func(a cluster.Absence) bool { return present(a.Node) || replaced(a.Node) })
	for _, m := range before {
		if m.Node.VNodes > 0 && !present(m.Node) && !replaced(m.Node) && !m.Node.In(w.drained) {
			w.absences = append(w.absences, cluster.Absence{Node: m.Node, Since: time.Now()})
		}
	}
}

// change has the log say something else about healing.
func (w *world) change(fn func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.index++
	fn()
	w.publish()
}

// publish sends the view to all. The caller holds w.mu.
func (w *world) publish() {
	v := cluster.View{Status: cluster.OK, Epoch: w.epoch, Run: uint64(w.epoch), EpochTime: time.Unix(int64(w.epoch), 0),
		HealedEpoch: w.healed, ForcedEpoch: w.forced, RecoveryDisabled: w.disabled, Joined: true, Settings: settings, Level: cluster.BuildLevel}
	v.HealDelay, v.Drained = w.delay, slices.Clone(w.drained)
	for _, a := range w.absences {
		a.HealDelay = w.delay
		if d, ok := w.maintained[a.Node.Store]; ok {
			a.Maintained, a.HealDelay = true, d
		}
		v.Absences = append(v.Absences, a)
	}
	for _, m := range w.members {
		m.Complete = w.complete[m.Incarnation]
		v.Members = append(v.Members, m)
	}
	slices.SortFunc(v.Members, func(a, b cluster.Member) int { return sheep.CompareAddr(a.Node.Addr, b.Node.Addr) })
	v.Nodes = v.With(nil)
	v.Ring = placement.NewRing(v.Nodes)
	w.views[v.Epoch] = v.Nodes
	for _, m := range w.machines {
		if l := m.daemon; l != nil && slices.ContainsFunc(w.members, func(m cluster.Member) bool { return m.Incarnation == l.inc }) {
			mine := v
			mine.Self = slices.IndexFunc(v.Nodes, func(n sheep.Node) bool { return n.Addr == m.node.Addr })
			l.news <- &mine
		}
	}
}

// A slowReplica lets requests arrive between two steps of an epoch's installation.
type slowReplica struct{ l *daemon }

func (r slowReplica) Install(e sheep.Epoch) {
	r.l.w.pause(3)
	r.l.replica.Install(e)
}

// install hands the views of the log to the installer of a real node.
func (l *daemon) install(in *node.Installer) {
	for {
		var v *cluster.View
		select {
		case v = <-l.news:
		case <-l.ctx.Done():
			return
		}
		l.w.pause(20)
		if err := in.Install(v, v.Epoch != l.View().Epoch); err != nil {
			l.w.t.Error(err)
		}
		l.mu.Lock()
		l.view = v
		close(l.changed)
		l.changed = make(chan struct{})
		l.mu.Unlock()
	}
}

// pause takes up to n milliseconds.
func (w *world) pause(n int) {
	w.mu.Lock()
	d := time.Duration(w.rng.IntN(n * 1000))
	w.mu.Unlock()
	time.Sleep(d * time.Microsecond)
}

func (l *daemon) View() *cluster.View {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.view
}

func (l *daemon) Lease() error { return nil }

func (l *daemon) Changed() <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.changed
}

func (l *daemon) Sync(context.Context) error { return nil }

func (l *daemon) WaitEpoch(ctx context.Context, e sheep.Epoch) error {
	for {
		changed := l.Changed()
		if l.View().Epoch >= e {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-l.ctx.Done():
			return context.Cause(l.ctx)
		}
	}
}

func (l *daemon) Ref(id sheep.ObjectID) (sheep.Ref, bool) { return disk.Ref(id), id.VDI() == disk.ID }
func (l *daemon) VDIs() []sheep.VDI                       { return []sheep.VDI{disk} }
func (l *daemon) UnknownVDICopies() int                   { return 0 }

func (l *daemon) Owner(sheep.VDIID) (o cluster.Ownership, owned bool) { return o, false }

func (l *daemon) ReportLoss(context.Context, sheep.VDIID) error             { return nil }
func (l *daemon) ForgetVDI(context.Context, sheep.VDIID, sheep.Epoch) error { return nil }

func (l *daemon) MarkComplete(_ context.Context, e sheep.Epoch) error {
	w := l.w
	w.mu.Lock()
	defer w.mu.Unlock()
	if e != w.epoch {
		return &sheep.StaleEpochError{Sent: e, Current: w.epoch}
	}
	w.index++
	w.complete[l.inc] = e
	if w.allComplete() {
		w.healed, w.absences = e, nil
	}
	w.publish()
	return nil
}

func (w *world) isComplete() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.allComplete()
}

// allComplete reports whether all storage nodes of the epoch are complete for
// it. The caller holds w.mu.
func (w *world) allComplete() bool {
	return !slices.ContainsFunc(w.members, func(m cluster.Member) bool {
		return m.Node.VNodes > 0 && w.complete[m.Incarnation] != w.epoch
	})
}

// wires are the connections of one node to the others.
type wires struct{ from *daemon }

// to returns the incarnation that is meant, if it lives and is reached. Of what a node
// has sent before it died some arrives and some does not.
func (n wires) to(p peer.Peer) (*daemon, error) {
	n.from.w.pause(3)
	w := n.from.w
	w.mu.Lock()
	defer w.mu.Unlock()
	if n.from.ctx.Err() != nil && w.rng.IntN(2) == 0 {
		return nil, sheep.ErrNetwork
	}
	for _, m := range w.machines {
		if m.node.Addr == p.Node.Addr && m.daemon != nil && m.daemon.inc == p.Incarnation {
			return m.daemon, nil
		}
	}
	return nil, sheep.ErrNetwork
}

// ask runs fn at the node that is meant. What a node answers that dies
// meanwhile does not arrive.
func ask[T any](n wires, p peer.Peer, fn func(l *daemon) (T, error)) (T, error) {
	var none T
	l, err := n.to(p)
	if err != nil {
		return none, err
	}
	got, err := fn(l)
	if again, lost := n.to(p); lost != nil || again != l {
		return none, sheep.ErrNetwork
	}
	if err != nil {
		err = fmt.Errorf("%v: %w", l.node, err)
	}
	return got, err
}

func (n wires) Read(ctx context.Context, p peer.Peer, ref sheep.Ref, b []byte, off uint32) error {
	_, err := ask(n, p, func(l *daemon) (int, error) { return 0, l.replica.Read(l.ctx, ref, b, off) })
	return err
}

func (n wires) ReadAny(ctx context.Context, p peer.Peer, ref sheep.Ref, b []byte, off uint32) error {
	n.from.w.mu.Lock()
	hold := n.from.w.hold
	n.from.w.mu.Unlock()
	if hold != nil {
		<-hold
	}
	n.from.w.mu.Lock()
	answers := n.from.w.answers
	n.from.w.mu.Unlock()
	_, err := ask(n, p, func(l *daemon) (int, error) { return 0, l.replica.ReadAny(l.ctx, ref, b, off) })
	if answers != nil {
		<-answers
	}
	return err
}

func (n wires) StartWrite(ctx context.Context, p peer.Peer, ref sheep.Ref, w *sheep.Write, done func(error)) {
	mine := *w // it may arrive when the sender has given up
	mine.Data = slices.Clone(w.Data)
	go func() {
		n.travel()
		_, err := ask(n, p, func(l *daemon) (int, error) {
			answer := make(chan error, 1)
			l.replica.StartWrite(l.ctx, ref, &mine, func(err error) { answer <- err })
			return 0, <-answer
		})
		done(err)
	}()
}

// travel delays one change in 50, so that later ones overtake it.
func (n wires) travel() {
	w := n.from.w
	w.mu.Lock()
	slow := w.slow > 0 && w.rng.IntN(50) == 0
	w.mu.Unlock()
	if slow {
		w.pause(w.slow)
	}
}

func (n wires) Remove(ctx context.Context, p peer.Peer, ref sheep.Ref) error {
	n.travel()
	_, err := ask(n, p, func(l *daemon) (int, error) { return 0, l.replica.Remove(l.ctx, ref) })
	return err
}

func (n wires) Keep(ctx context.Context, p peer.Peer, ref sheep.Ref) error {
	_, err := ask(n, p, func(l *daemon) (int, error) { return 0, l.replica.Keep(l.ctx, ref) })
	return err
}

func (n wires) Flush(ctx context.Context, p peer.Peer, f sheep.Flush) (uint64, error) {
	return ask(n, p, func(l *daemon) (uint64, error) { return l.replica.Flush(l.ctx, f) })
}

func (n wires) Stat(ctx context.Context, p peer.Peer, e sheep.Epoch, ids []sheep.ObjectID) ([]proto.CopyState, error) {
	return n.stat(p, func(l *daemon) ([]replica.State, error) { return l.replica.States(l.ctx, e, ids) })
}

func (n wires) Summaries(ctx context.Context, p peer.Peer, e sheep.Epoch, ids []sheep.ObjectID) ([]proto.CopyState, error) {
	return n.stat(p, func(l *daemon) ([]replica.State, error) { return l.replica.Summaries(l.ctx, e, ids) })
}

func (n wires) stat(p peer.Peer, describe func(*daemon) ([]replica.State, error)) ([]proto.CopyState, error) {
	return ask(n, p, func(l *daemon) ([]proto.CopyState, error) {
		states, err := describe(l)
		var all []proto.CopyState
		for _, s := range states {
			c := proto.CopyState{ID: s.ID, WriteEpoch: s.Written, UpToDateEpoch: s.UpToDateIn, MemberEpoch: s.Member, SkippedEpoch: s.Skipped, Version: s.Version}
			for bit, on := range map[proto.CopyBits]bool{
				proto.CopyExists: s.Exists, proto.CopyUpToDate: s.UpToDate, proto.CopyIntent: s.InIntentLog, proto.CopyBad: s.Bad, proto.CopyBusy: s.Busy,
				proto.CopyRemoved: s.Removed, proto.CopyFlushed: s.Flushed,
			} {
				if on {
					c.Bits |= bit
				}
			}
			all = append(all, c)
		}
		return all, err
	})
}

func (n wires) List(ctx context.Context, p peer.Peer, e sheep.Epoch, from sheep.ObjectID, limit int) ([]sheep.ObjectID, error) {
	return ask(n, p, func(l *daemon) ([]sheep.ObjectID, error) { return l.replica.List(l.ctx, e, from, limit) })
}

func (n wires) Intents(ctx context.Context, p peer.Peer, e sheep.Epoch) ([]sheep.ObjectID, error) {
	return ask(n, p, func(l *daemon) ([]sheep.ObjectID, error) { return l.replica.Intents(l.ctx, e) })
}

func (n wires) Digest(ctx context.Context, p peer.Peer, e sheep.Epoch, id sheep.ObjectID) ([20]byte, error) {
	return ask(n, p, func(l *daemon) ([20]byte, error) { return l.replica.Digest(l.ctx, e, id) })
}

func (n wires) Blocks(ctx context.Context, p peer.Peer, ref sheep.Ref, q proto.BlockQuery) (proto.BlockDigests, error) {
	return ask(n, p, func(l *daemon) (proto.BlockDigests, error) { return l.replica.Blocks(l.ctx, ref, q) })
}

func (n wires) Align(ctx context.Context, p peer.Peer, ref sheep.Ref) error {
	_, err := ask(n, p, func(l *daemon) (int, error) { return 0, l.replica.Align(l.ctx, ref) })
	return err
}

func (n wires) Recall(ctx context.Context, p peer.Peer, _ sheep.Epoch, id sheep.ObjectID) error {
	_, err := ask(n, p, func(l *daemon) (int, error) { l.replica.Recall(id); return 0, nil })
	return err
}

func (n wires) EpochNodes(ctx context.Context, p peer.Peer, e sheep.Epoch) ([]sheep.Node, time.Time, error) {
	w := n.from.w
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.views[e], time.Unix(int64(e), 0), nil
}

// inWorld runs fn with a cluster of five storage nodes that hold the objects.
func inWorld(t *testing.T, fn func(t *testing.T, w *world)) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, rand.New(rand.NewPCG(1, 1)), 5)
		createAll(t, w)
		fn(t, w)
		for _, m := range w.machines {
			if m.daemon != nil {
				w.stop(m, true)
			}
		}
	})
}

// holders returns the machines that hold the object of ref in the present epoch.
func (w *world) holders(ref sheep.Ref) []*machine {
	v := w.machines[len(w.machines)-1].daemon.View()
	var all []*machine
	for _, i := range v.Ring.Place(ref.ID, sheep.Replicated(3)) {
		all = append(all, w.machines[slices.IndexFunc(w.machines, func(m *machine) bool { return m.node.Addr == v.Nodes[i].Addr })])
	}
	return all
}

// disable switches recovery in the background off or on, from the next epoch on.
func (w *world) disable(yes bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.disabled = yes
}

// completed reports whether m is complete for the present epoch.
func (w *world) completed(m *machine) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.complete[m.daemon.inc] == w.epoch
}

// leave has m leave the cluster.
func (w *world) leave(m *machine, clean bool) {
	w.stop(m, clean)
	w.begin()
}

// drain has the log say that the machines are to hold nothing, in a new epoch.
func (w *world) drain(machines ...*machine) {
	w.beginWith(func() {
		w.drained = nil
		for _, m := range machines {
			w.drained = append(w.drained, m.node)
		}
	})
}

// move gives machines that are down other addresses: one of them a new one, and each of
// the others that of the one before.
func (w *world) move(down ...*machine) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.moved++
	next := netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 2}), uint16(w.moved))
	for _, m := range down {
		m.node.Addr, next = next, m.node.Addr
	}
}

// replace gives a machine that is down an empty disk.
func (w *world) replace(m *machine) {
	w.mu.Lock()
	defer w.mu.Unlock()
	m.disk = vfstest.NewMemory(1 << 40)
	m.node.Store += 100
}

// writeAll writes version i+1 into object i.
func writeAll(t *testing.T, gateway *fanout.Fanout) {
	t.Helper()
	for i := range objects {
		if err := gateway.Write(t.Context(), reference(i), &sheep.Write{Data: content(uint64(i + 1)), Durable: i%2 == 0}); err != nil {
			t.Fatal(err)
		}
	}
}
