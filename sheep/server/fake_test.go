package server_test

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"sheepdog/recovery"
	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/proto"
	"sheepdog/sheep/replica"
	"sheepdog/sheep/report"
	"sheepdog/sheep/server"
	"sheepdog/sheep/sheeptest"
)

// A world is a node whose parts are in memory.
type world struct {
	*sheeptest.Memory
	mu     sync.Mutex
	calls  []string // guarded by mu; what the parts were asked
	view   *cluster.View
	vdis   []sheep.VDI
	lock   sheep.Lock
	locked func(cluster.LockRequest) // called when a VDI was locked; may be nil
	doubt  cluster.WriteLoss
	lease  error
	killed bool
	err    error // of the next call

	created chan struct{} // if not nil, creations are not answered before it is closed

	writes chan context.Context // if not nil, the writes of peers are told here, and wait
	absent chan struct{}        // if not nil, the reads of peers wait for it

	minority bool         // the cluster's log takes no orders
	waiting  atomic.Int32 // orders that wait for it
}

var self = sheep.Node{Addr: netip.MustParseAddrPort("127.0.0.1:7000"), VNodes: 128, Zone: 1, Space: 1 << 30}

// other is a gateway.
var other = sheep.Node{Addr: netip.MustParseAddrPort("127.0.0.1:7001")}

func newWorld() *world {
	return &world{
		Memory: sheeptest.NewMemory(),
		view: &cluster.View{
			Status: cluster.OK, Epoch: 3, HealedEpoch: 3, EpochTime: time.Unix(1000, 0), Nodes: []sheep.Node{self},
			Members:  []cluster.Member{{Node: self, Incarnation: 9}, {Node: other, Incarnation: 42}},
			Settings: cluster.Settings{Ctime: 77, Copies: 2, BlockShift: 22, Flags: cluster.FlagLocks, Store: "plain"},
		},
		vdis: []sheep.VDI{{ID: 5, Name: "a", Policy: sheep.Replicated(2), BlockShift: 22}},
		lock: sheep.Lock{State: sheep.Unlocked},
	}
}

func (w *world) daemon() *server.Daemon {
	reports := make(report.Table)
	report.Add(reports, w.spaceReport)
	return server.NewDaemon(server.Parts{
		Guard: w, Operations: w, Cluster: fakeCluster{w}, Store: w, Replica: peerReplica{w}, Copies: w, Recovery: fakeRecovery{w},
		Reports: reports, AcceptLoss: w.acceptLoss,
		Owner:  func(from sheep.Incarnation) server.Owner { return fakeOwner{w, from} },
		Settle: func(_ context.Context, vdi sheep.VDIID) error { return w.note("settle %v", vdi) },
		Hello:  proto.Hello{Version: proto.PeerVersion, Incarnation: 9, Node: self},
		Dir:    "/var/lib/sheepdog",
		Kill:   func() { w.killed = true },
		Level:  &level{n: 6},
		Log:    slog.New(slog.DiscardHandler),
	})
}

// note records a call and returns the error that it shall end in.
func (w *world) note(format string, args ...any) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.calls = append(w.calls, fmt.Sprintf(format, args...))
	err := w.err
	w.err = nil
	return err
}

// fail makes the next call fail.
func (w *world) fail(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.err = err
}

func (w *world) setLease(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.lease = err
}

func (w *world) setView(v *cluster.View) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.view = v
}

// took returns the calls since the last took.
func (w *world) took() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	calls := w.calls
	w.calls = nil
	return calls
}

func (w *world) Read(ctx context.Context, ref sheep.Ref, p []byte, off uint32) error {
	if err := w.note("read %v %d+%d", ref.ID, off, len(p)); err != nil {
		return err
	}
	return w.Memory.Read(ctx, ref, p, off)
}

func describe(w *sheep.Write) string {
	s := fmt.Sprintf("%d+%d", w.Off, len(w.Data))
	if w.Zero > 0 {
		s = fmt.Sprintf("%d+%d zeroes", w.Off, w.Zero)
	}
	if w.Create {
		s += " create"
	}
	if w.From != nil {
		s += " from " + w.From.ID.String()
	}
	if w.Durable {
		s += " durable"
	}
	return s
}

func (w *world) Write(ctx context.Context, ref sheep.Ref, wr *sheep.Write) error {
	if err := w.note("write %v %s", ref.ID, describe(wr)); err != nil {
		return err
	}
	if wr.Create && w.created != nil {
		<-w.created
	}
	ref.Size = 4 << 20
	copied := *wr
	copied.From = nil
	return w.Memory.Write(ctx, ref, &copied)
}

func (w *world) Remove(ctx context.Context, ref sheep.Ref) error {
	if err := w.note("remove %v", ref.ID); err != nil {
		return err
	}
	return w.Memory.Remove(ctx, ref)
}

func (w *world) Discard(_ context.Context, ref sheep.Ref) error { return w.note("discard %v", ref.ID) }

func (w *world) Decref(_ context.Context, ref sheep.Ref, g, n uint32) error {
	return w.note("decref %v %d %d", ref.ID, g, n)
}

func (w *world) WriteOwned(ctx context.Context, ref sheep.Ref, wr *sheep.Write) error {
	if err := w.note("owned write %v %s", ref.ID, describe(wr)); err != nil || ref.ID.Kind() == sheep.KindInode {
		return err
	}
	copied := *wr
	copied.From = nil
	return w.Memory.Write(ctx, ref, &copied)
}

func (w *world) DecrefOwned(_ context.Context, ref sheep.Ref, g, n uint32) error {
	return w.note("owned decref %v %d %d", ref.ID, g, n)
}

func (w *world) Create(_ context.Context, _ sheep.Client, name string, b proto.VDIBody) (sheep.VDI, error) {
	return w.vdis[0], w.note("new %q %d", name, b.Size)
}

func (w *world) Snapshot(_ context.Context, name, tag string, b proto.VDIBody) (sheep.VDI, error) {
	return w.vdis[0], w.note("snapshot %q %q %d", name, tag, b.Size)
}

func (w *world) Lookup(_ context.Context, name, tag string, id uint32) (sheep.VDI, error) {
	err := w.note("lookup %q %q %d", name, tag, id)
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.vdis[0], err
}

func (w *world) Delete(_ context.Context, name, tag string, id uint32) (sheep.VDI, error) {
	return w.vdis[0], w.note("delete %q %q %d", name, tag, id)
}

func (w *world) Attr(_ context.Context, data []byte, f proto.Flags) (proto.VDIReply, error) {
	return proto.VDIReply{VDI: 5, Attr: 6, Copies: 2}, w.note("attr %d %#x", len(data), f)
}

func (w *world) Has(id sheep.ObjectID) bool                   { return slices.Contains(w.Memory.IDs(), id) }
func (w *world) IDs(sheep.ObjectID) ([]sheep.ObjectID, error) { return w.Memory.IDs(), nil }
func (w *world) Space() (total, free uint64)                  { return 1000, 400 }
func (w *world) spaceReport(context.Context, sheep.VDIID) (report.Space, error) {
	return report.Space{Size: 2000, Free: 400, NearFull: 500, Reserve: 100}, nil
}
func (w *world) Epoch(e sheep.Epoch) ([]sheep.Node, time.Time, error) {
	if e != 2 {
		return nil, time.Time{}, sheep.ErrNoTag
	}
	return []sheep.Node{self, {Addr: netip.MustParseAddrPort("127.0.0.1:7001"), VNodes: 1}}, time.Unix(500, 0), nil
}

func (w *world) ReadAny(ctx context.Context, ref sheep.Ref, p []byte, off uint32) error {
	return w.note("read any %v %d+%d", ref.ID, off, len(p))
}

func (w *world) StartWrite(ctx context.Context, ref sheep.Ref, wr *sheep.Write, done func(error)) {
	if err := w.note("peer write %v gen %d epoch %d %s", ref.ID, ref.Generation, ref.Epoch, describe(wr)); err != nil {
		done(err)
		return
	}
	go func() {
		if w.writes != nil {
			w.writes <- ctx
			<-ctx.Done()
		}
		ref.Size = 4 << 20
		done(w.Memory.Write(ctx, ref, wr))
	}()
}

func (w *world) States(_ context.Context, e sheep.Epoch, ids []sheep.ObjectID) ([]replica.State, error) {
	states := make([]replica.State, len(ids))
	for i, id := range ids {
		states[i] = replica.State{ID: id, Written: e, Exists: true}
	}
	return states, w.note("states %d", len(ids))
}

func (w *world) List(_ context.Context, _ sheep.Epoch, from sheep.ObjectID, n int) ([]sheep.ObjectID, error) {
	return []sheep.ObjectID{from, from + 1}[:min(n, 2)], w.note("list %v %d", from, n)
}

func (w *world) Intents(context.Context, sheep.Epoch) ([]sheep.ObjectID, error) {
	return []sheep.ObjectID{1, 2, 3}, w.note("intents")
}

func (w *world) Digest(_ context.Context, e sheep.Epoch, id sheep.ObjectID) ([20]byte, error) {
	return [20]byte{1, 2, 3}, w.note("digest %v epoch %d", id, e)
}

// fakeOwner is the gateway of the world as the owner of VDIs.
type fakeOwner struct {
	*world
	from sheep.Incarnation
}

func (o fakeOwner) Flush(_ context.Context, vdi sheep.VDIID) error {
	return o.note("owner flush %v for %v", vdi, o.from)
}

func (o fakeOwner) Visit(_ context.Context, vdi sheep.VDIID) error {
	return o.note("owner visit %v for %v", vdi, o.from)
}

func (w *world) Flush(ctx context.Context, vdi sheep.VDIID) error { return w.note("flush %v", vdi) }

// peerReplica is the world as a replica, whose Flush has an epoch.
type peerReplica struct{ *world }

func (p peerReplica) Flush(_ context.Context, e sheep.Epoch, vdi sheep.VDIID) error {
	return p.note("peer flush %v epoch %d", vdi, e)
}

func (p peerReplica) Ready(ctx context.Context, _ sheep.Ref) error {
	if p.absent != nil {
		select {
		case <-p.absent:
		case <-ctx.Done():
		}
	}
	return ctx.Err()
}

func (p peerReplica) Read(ctx context.Context, ref sheep.Ref, buf []byte, off uint32) error {
	if err := p.Ready(ctx, ref); err != nil {
		return err
	}
	return p.world.Read(ctx, ref, buf, off)
}

func (p peerReplica) Keep(_ context.Context, ref sheep.Ref) error {
	return p.note("keep %d bytes of %v for family %d", ref.Size, ref.ID, ref.Trash)
}

func (p peerReplica) Recall(id sheep.ObjectID) { _ = p.note("recall %v", id) }

func (p peerReplica) LastChange(_ context.Context, vdi sheep.VDIID, g sheep.Generation) (time.Duration, bool, error) {
	return time.Second, true, p.note("last change of %v before %d", vdi, g)
}

type fakeRecovery struct{ w *world }

func (r fakeRecovery) Progress() recovery.Progress {
	return recovery.Progress{Running: true, Finished: 3, Total: 9}
}

func (r fakeRecovery) Throttle() recovery.Throttle {
	return recovery.Throttle{Max: 4, Interval: 5 * time.Millisecond, Rate: 6}
}

func (r fakeRecovery) SetThrottle(t recovery.Throttle) { _ = r.w.note("throttle %+v", t) }

func (r fakeRecovery) Repair(_ context.Context, id sheep.ObjectID, from netip.AddrPort) error {
	return r.w.note("repair %v from %v", id, from)
}

func (w *world) acceptLoss(_ context.Context, id, from sheep.ObjectID) error {
	return w.note("accept the loss of %v for %v", id, from)
}

// A level is that of a log.
type level struct{ n int }

func (l *level) Get() int { return l.n }

func (l *level) Set(n int) error {
	if n < 0 || n > 7 {
		return sheep.ErrInvalid
	}
	l.n = n
	return nil
}

// fakeCluster is the world as a cluster.
type fakeCluster struct{ w *world }

// order has the log take an order. Without a majority it waits.
func (c fakeCluster) order(ctx context.Context, format string, args ...any) error {
	if c.w.minority {
		c.w.waiting.Add(1)
		defer c.w.waiting.Add(-1)
		<-ctx.Done()
		return ctx.Err()
	}
	return c.w.note(format, args...)
}

func (c fakeCluster) View() *cluster.View {
	c.w.mu.Lock()
	defer c.w.mu.Unlock()
	return c.w.view
}

func (c fakeCluster) VDI(id sheep.VDIID) (sheep.VDI, bool) {
	i := slices.IndexFunc(c.w.vdis, func(v sheep.VDI) bool { return v.ID == id })
	if i < 0 {
		return sheep.VDI{}, false
	}
	return c.w.vdis[i], true
}

func (c fakeCluster) VDIs() []sheep.VDI { return c.w.vdis }
func (c fakeCluster) SetLocks(ctx context.Context, on bool) error {
	return c.order(ctx, "locks %v", on)
}
func (c fakeCluster) Claimed(sheep.VDIID) (sheep.VDI, sheep.Lock, uint32) {
	return c.w.vdis[0], c.w.lock, 1
}
func (c fakeCluster) Forwarded(uint32) sheep.Claim  { return nil }
func (c fakeCluster) LockOf(sheep.VDIID) sheep.Lock { return c.w.lock }

func (c fakeCluster) PossibleLoss(sheep.VDIID) cluster.WriteLoss { return c.w.doubt }

func (c fakeCluster) ReportLoss(_ context.Context, v sheep.VDIID) error {
	return c.w.note("doubt about %v", v)
}

func (c fakeCluster) AckLoss(_ context.Context, v sheep.VDIID, d cluster.WriteLoss) error {
	return c.w.note("no doubt about %v since %d", v, d.Since)
}
func (c fakeCluster) UsedBitmap() []byte    { return bytes.Repeat([]byte{1}, sheep.MaxVDIs/8) }
func (c fakeCluster) DeletedBitmap() []byte { return bytes.Repeat([]byte{2}, sheep.MaxVDIs/8) }

func (c fakeCluster) Lease() error {
	c.w.mu.Lock()
	defer c.w.mu.Unlock()
	return c.w.lease
}
func (c fakeCluster) Shutdown(ctx context.Context) error     { return c.order(ctx, "shutdown") }
func (c fakeCluster) ForceRecover(ctx context.Context) error { return c.order(ctx, "force recover") }

func (c fakeCluster) RecoverQuorum(context.Context) (func(), error) {
	return nil, sheep.ErrNotSupported
}

func (c fakeCluster) Format(ctx context.Context, s cluster.Settings) error {
	return c.order(ctx, "format copies %d policy %#x shift %d flags %#x %s", s.Copies, s.CopyPolicy, s.BlockShift, s.Flags, s.Store)
}

func (c fakeCluster) AlterClusterCopies(ctx context.Context, copies uint8) error {
	return c.order(ctx, "default copies %d", copies)
}

func (c fakeCluster) SetRecovery(ctx context.Context, on bool) error {
	return c.order(ctx, "recovery %v", on)
}
func (c fakeCluster) SetHealDelay(ctx context.Context, d time.Duration) error {
	return c.order(ctx, "delay %v", d)
}
func (c fakeCluster) Maintain(ctx context.Context, addr netip.AddrPort, d time.Duration) error {
	return c.order(ctx, "maintain %v for %v", addr, d)
}
func (c fakeCluster) Drain(ctx context.Context, addr netip.AddrPort, undo bool) error {
	return c.order(ctx, "drain %v, undo %t", addr, undo)
}
func (c fakeCluster) SetVNodes(ctx context.Context, n uint16) error {
	return c.order(ctx, "vnodes %d", n)
}

func (c fakeCluster) AddVDI(_ context.Context, old sheep.VDIID, v sheep.VDI, set bool) error {
	return c.w.note("add vdi %v over %v: %v copies, shift %d, %v", v.ID, old, v.Policy, v.BlockShift, set)
}

func (c fakeCluster) Lock(_ context.Context, v sheep.VDIID, r cluster.LockRequest) error {
	if c.w.locked != nil {
		c.w.locked(r)
	}
	if r.Session != 0 {
		return c.w.note("lock %v %v session %d of %s", v, r.Shared, r.Session, r.Client.Kind)
	}
	return c.w.note("lock %v %v", v, r.Shared)
}

func (c fakeCluster) NewSession() uint64 { return 1 }

func (c fakeCluster) EndSession(_ context.Context, session uint64) error {
	return c.w.note("end session %d", session)
}

func (c fakeCluster) SetDeadline(ctx context.Context, d time.Duration) error {
	return c.order(ctx, "deadline %v", d)
}

func (c fakeCluster) SetVDIDeadline(ctx context.Context, v sheep.VDIID, d time.Duration) error {
	return c.order(ctx, "deadline of %v %v", v, d)
}

func (c fakeCluster) Unlock(_ context.Context, v sheep.VDIID, shared bool, n sheep.Node) error {
	return c.w.note("unlock %v %v", v, shared)
}

func (c fakeCluster) Coherence(_ context.Context, v sheep.VDIID, validate bool) error {
	return c.w.note("coherence %v %v", v, validate)
}

// startDaemon serves the world and returns an address.
func (w *world) start(t testing.TB) string {
	t.Helper()
	return startServer(t, w.daemon(), server.Config{})
}

func (c fakeCluster) Ref(id sheep.ObjectID) (sheep.Ref, bool) {
	v, ok := c.VDI(id.VDI())
	return v.Ref(id), ok
}
