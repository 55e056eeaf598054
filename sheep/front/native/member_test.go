package native_test

import (
	"context"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/sheeptest"
)

var (
	self  = sheep.Node{Addr: netip.MustParseAddrPort("127.0.0.1:7000"), VNodes: 128, Zone: 1, Space: 1 << 30}
	other = sheep.Node{Addr: netip.MustParseAddrPort("127.0.0.1:7001")} // a gateway
	third = sheep.Node{Addr: netip.MustParseAddrPort("10.0.0.9:7000"), VNodes: 128, Zone: 3}

	settings = cluster.Settings{Ctime: 77, Copies: 2, BlockShift: 22, Flags: cluster.FlagLocks, Store: "plain"}
	diskA    = sheep.VDI{ID: 5, Name: "a", Policy: sheep.Replicated(2), BlockShift: 22}
)

// newWorld returns a world whose cluster serves diskA in epoch 3. The incarnation of self
// is 9, that of other 42.
func newWorld(t *testing.T) *world {
	t.Helper()
	w := &world{Memory: sheeptest.NewMemory()}
	w.self = w.join(t, self, 9, cluster.History{Epoch: 2, Nodes: []sheep.Node{self}, Settings: settings})
	w.other = w.join(t, other, 42, cluster.History{})
	must(t, w.self.Recovery().MarkComplete(t.Context(), 3))
	must(t, w.self.VDITable().AddVDI(t.Context(), 0, diskA, true))
	return w
}

// waitingWorld returns a world whose cluster waits: for its format if e is 0, else for a
// member of epoch e.
func waitingWorld(t *testing.T, e sheep.Epoch) *world {
	t.Helper()
	var h cluster.History
	if e != 0 {
		h = cluster.History{Epoch: e, Nodes: []sheep.Node{third, self}, Settings: settings}
	}
	w := &world{Memory: sheeptest.NewMemory()}
	w.self = w.join(t, self, 9, h)
	return w
}

// A member is a running cluster.Cluster.
type member struct {
	*cluster.Cluster
	driver *faultyDriver
	leave  func() // returns when the member has left
}

func (w *world) join(t *testing.T, n sheep.Node, inc sheep.Incarnation, h cluster.History) *member {
	t.Helper()
	m := &member{driver: &faultyDriver{Driver: w.log.Driver()}}
	m.Cluster = cluster.New(cluster.Config{
		Node: n, Incarnation: inc, FixedVNodes: true, History: h, Driver: m.driver, Hooks: noHooks{}, Executor: snapshotOfA{},
	})
	ctx, cancel := context.WithCancel(context.Background()) // the member outlives the server
	var running sync.WaitGroup
	running.Go(func() {
		if err := m.Run(ctx); err != nil {
			t.Errorf("member %v: %v", n, err)
		}
	})
	m.leave = func() { cancel(); running.Wait() }
	t.Cleanup(m.leave)
	must(t, m.Wait(t.Context(), func(v *cluster.View) bool { return v.Joined }))
	return m
}

// shutDown returns when the status of the cluster is Shutdown.
func (w *world) shutDown(t *testing.T) {
	t.Helper()
	w.other.leave()
	must(t, w.self.Shutdown(t.Context()))
	must(t, w.self.Quiet(t.Context()))
}

// A faultyDriver loses its lease or its majority on command.
type faultyDriver struct {
	cluster.Driver
	lapsed, minority atomic.Bool
	waiting          atomic.Int32 // proposals that wait for the majority
}

func (d *faultyDriver) Lease() error {
	if d.lapsed.Load() {
		return sheep.ErrCluster
	}
	return d.Driver.Lease()
}

func (d *faultyDriver) Propose(ctx context.Context, data []byte) error {
	if !d.minority.Load() {
		return d.Driver.Propose(ctx, data)
	}
	d.waiting.Add(1)
	defer d.waiting.Add(-1)
	<-ctx.Done()
	return ctx.Err()
}

type noHooks struct{}

func (noHooks) Install(*cluster.View, bool) error               { return nil }
func (noHooks) Format(cluster.Settings) error                   { return nil }
func (noHooks) Ownership(_ sheep.VDIID, _, _ cluster.Ownership) {}
func (noHooks) Stop(error)                                      {}

// snapshotOfA executes every plan as a snapshot of diskA. The new head is VDI 6.
type snapshotOfA struct{}

func (snapshotOfA) Execute(context.Context, *cluster.Turn) ([]byte, []sheep.VDIChange, error) {
	snapshot, head := diskA, diskA
	snapshot.Snapshot, head.ID, head.Parent = true, 6, diskA.ID
	return nil, []sheep.VDIChange{{VDI: snapshot}, {VDI: head}}, nil
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
