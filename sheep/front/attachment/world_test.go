package attachment_test

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/front/attachment"
	"sheepdog/sheep/node"
	"sheepdog/sheep/node/nodetest"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/blockdev"
)

const objectSize = 1 << 20

// A world is four whole nodes with locks on. The first three are pure gateways, and the last one
// stores the only copy of "disk". Its first byte is '0'.
type world struct {
	*nodetest.Cluster
	t *testing.T
}

const storage = 3

func run(t *testing.T, test func(*testing.T, world)) {
	synctest.Test(t, func(t *testing.T) {
		w := world{nodetest.New(t, 4, func(cfg *node.Config) { cfg.Gateway = cfg.Zone != storage }), t}
		w.Format(1)
		admin := w.Machines[storage].Admin()
		id, err := admin.NewVDI(t.Context(), "disk", proto.VDIBody{Size: 2 * objectSize})
		w.check(err)
		w.check(admin.Create(t.Context(), sheep.DataObject(id, 0), 0, []byte("0"), 0, 0))
		test(t, w)
	})
}

func (w world) check(err error) {
	w.t.Helper()
	w.want(err, nil)
}

func (w world) want(got, want error) {
	w.t.Helper()
	if !errors.Is(got, want) {
		w.t.Fatalf("got %v, want %v", got, want)
	}
}

func (w world) order(order sheep.AccessOrder, holder string) error {
	return w.Machines[storage].Admin().SetAccess(w.t.Context(), "disk", order, holder)
}

func (w world) snapshot() {
	w.t.Helper()
	head, _ := w.Machines[storage].Parts().Cluster.VDITable().Head("disk")
	_, err := w.Machines[storage].Admin().NewVDI(w.t.Context(), "disk", proto.VDIBody{Size: 2 * objectSize, Base: head, SnapID: 1})
	w.check(err)
}

// isolate holds back what a gateway sends to other nodes. The log still reaches it.
func (w world) isolate(gateway int, d time.Duration) {
	for _, m := range w.Machines {
		w.Stall(w.Machines[gateway], m, d)
	}
}

func (w world) restart(end func(*nodetest.Machine), machines ...*nodetest.Machine) {
	for _, m := range machines {
		end(m)
	}
	for _, m := range machines {
		m.Start()
	}
	w.AwaitRecovery()
}

// wantState fails the test unless the log has the client in that state; "" is none.
func (w world) wantState(who sheep.Initiator, want sheep.AttachmentState) {
	w.t.Helper()
	w.View()
	var got sheep.AttachmentState
	for _, a := range w.Machines[storage].Parts().Cluster.Attachments().All()["disk"].Attachments {
		if a.Client == who {
			got = a.State
		}
	}
	if got != want {
		w.t.Fatalf("%v is %q, want %q", who, got, want)
	}
}

// wantData fails the test unless the disk begins with that byte.
func (w world) wantData(want byte) {
	w.t.Helper()
	var got [1]byte
	reader := w.open(storage, guest("10.0.0.99"))
	w.check(reader.disk.ReadAt(w.t.Context(), got[:], 0))
	if reader.close(); got[0] != want {
		w.t.Fatalf("the disk has %q, want %q", got[0], want)
	}
}

// guest returns an NBD client of which only the machine is known.
func guest(machine string) sheep.Initiator {
	return sheep.Initiator{Kind: sheep.KindNBD, Machine: netip.MustParseAddr(machine)}
}

var alice, bob = guest("10.0.0.1"), guest("10.0.0.2")

// A conn is a connection as a front door serves it.
type conn struct {
	world
	*attachment.Session
	disk *blockdev.Disk
}

func (w world) open(gateway int, who sheep.Initiator) conn { return w.openOver(nil, gateway, who) }

func (w world) openOver(socket net.Conn, gateway int, who sheep.Initiator) conn {
	w.t.Helper()
	return w.connect(gateway, attachment.Connection{Client: who, Socket: socket})
}

func (w world) connect(gateway int, c attachment.Connection) conn {
	w.t.Helper()
	p, by := w.Machines[gateway].Parts(), sheep.NewCaller(sheep.Client{})
	w.check(p.Cluster.Sync(w.t.Context()))
	c.Birth = p.Cluster.Index()
	s := p.Attachments.Open("disk", c)
	by.Claim = s
	disk, err := blockdev.Open(w.t.Context(), p.Host, "disk", "", 0, blockdev.Config{Caller: &by})
	w.check(err)
	return conn{w, s, disk}
}

func (c conn) change(fn func(context.Context) error) error {
	ctx := c.t.Context()
	return c.Change(ctx, c.disk.Caller(), c.disk.VDI().ID, true, func() error { return fn(ctx) })
}

func (c conn) write(b byte) error {
	return c.change(func(ctx context.Context) error { return c.disk.WriteAt(ctx, []byte{b}, 0, false) })
}

func (c conn) zero(n uint64) error {
	return c.change(func(ctx context.Context) error { return c.disk.Zero(ctx, 0, n, blockdev.ZeroOptions{}) })
}

// flush flushes as a client that receives the answer.
func (c conn) flush() error {
	err := c.Flush(c.t.Context(), func() error { return c.disk.Flush(c.t.Context()) })
	sheep.Acked(err)
	return err
}

func (c conn) close() { c.check(c.Close(c.t.Context(), true)) }

// start runs fn until it has to wait, and returns its outcome.
func start(fn func() error) <-chan error {
	done := make(chan error, 1)
	go func() { done <- fn() }()
	time.Sleep(50 * time.Millisecond) // simulated time
	return done
}

// took returns how much simulated time fn takes.
func took(fn func()) time.Duration {
	began := time.Now()
	fn()
	return time.Since(began)
}
