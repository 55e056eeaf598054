package gateway_test

import (
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/node"
	"sheepdog/sheep/node/nodetest"
	"sheepdog/sheep/rpc"
	"sheepdog/sheep/rpc/proto"
)

// idle is longer than an owner's clients must rest before a hand-over.
const idle = 3 * time.Second

// A farm is four whole nodes. The first three are pure gateways, and the last one stores the
// only copy of a disk. Nobody owns the disk, and its first object begins with '0'.
type farm struct {
	*nodetest.Cluster
	t   *testing.T
	vdi sheep.VDIID
}

const storage = 3

func withFarm(t *testing.T, test func(*testing.T, farm)) {
	synctest.Test(t, func(t *testing.T) {
		f := farm{Cluster: nodetest.New(t, 4, func(cfg *node.Config) { cfg.Gateway = cfg.Zone != storage }), t: t}
		f.Format(1)
		admin := f.Machines[0].Admin()
		var err error
		f.vdi, err = admin.NewVDI(t.Context(), "disk", proto.VDIBody{Size: 2 << 20})
		f.check(err)
		for i := range uint32(2) {
			f.check(admin.Create(t.Context(), sheep.DataObject(f.vdi, i), 0, []byte("0"), 0, 0))
		}
		f.Machines[0].Stop()
		f.Machines[0].Start()
		f.AwaitRecovery()
		test(t, f)
	})
}

func (f farm) check(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f farm) stall(from, to int, d time.Duration) { f.Stall(f.Machines[from], f.Machines[to], d) }

// wantOwner fails the test unless that node owns the disk; -1 is nobody.
func (f farm) wantOwner(want int) {
	f.t.Helper()
	time.Sleep(100 * time.Millisecond) // simulated time for a hand-over
	s, err := f.Machines[storage].Admin().Status(f.t.Context(), f.vdi)
	f.check(err)
	if got := slices.IndexFunc(f.Machines, func(m *nodetest.Machine) bool { return m.Config.Addr == s.Owner }); got != want || s.Draining {
		f.t.Errorf("got owner %d (draining: %t), want %d", got, s.Draining, want)
	}
}

// A guest is a write-back client on one connection.
type guest struct {
	farm
	objects *rpc.Objects
}

func (f farm) guest(gateway int) guest {
	conn, err := f.Dial(f.t.Context(), f.Machines[gateway].Config.Addr.String())
	f.check(err)
	return guest{f, rpc.NewObjects(conn)}
}

func (g guest) writeAt(object, off uint32, b byte) error {
	return g.objects.Write(g.t.Context(), sheep.Ref{ID: sheep.DataObject(g.vdi, object)}, &sheep.Write{Off: off, Data: []byte{b}})
}

func (g guest) write(b byte) error { return g.writeAt(0, 0, b) }

// start begins a write and returns its outcome.
func (g guest) start(b byte) <-chan error {
	done := make(chan error, 1)
	go func() { done <- g.write(b) }()
	time.Sleep(10 * time.Millisecond) // simulated time for the way to the gateway
	return done
}

func (g guest) want(off uint32, want byte) {
	g.t.Helper()
	p := make([]byte, 1)
	if err := g.objects.Read(g.t.Context(), sheep.Ref{ID: sheep.DataObject(g.vdi, 0)}, p, off); err != nil || p[0] != want {
		g.t.Errorf("got %q, %v; want %q", p[0], err, want)
	}
}

func TestTheFirstWriteTakesTheOwnershipAndReadsDoNot(t *testing.T) {
	withFarm(t, func(_ *testing.T, f farm) {
		f.guest(0).want(0, '0')
		f.wantOwner(-1)
		f.check(f.guest(1).write('1'))
		f.wantOwner(1)
	})
}

func TestTheFirstWriteWaitsForNodesThatStoreData(t *testing.T) {
	withFarm(t, func(t *testing.T, f farm) {
		f.Machines[storage].Stop()
		synctest.Wait()
		done, host := make(chan error, 1), f.Machines[0].Host()
		go func() {
			done <- host.Write(t.Context(), sheep.Ref{ID: sheep.DataObject(f.vdi, 0)}, &sheep.Write{Data: []byte("1")})
		}()
		time.Sleep(time.Minute)
		f.Machines[storage].Start()
		f.check(<-done)
		f.guest(0).want(0, '1')
	})
}

func TestAnIdleOwnerFlushesAndHandsOver(t *testing.T) {
	withFarm(t, func(_ *testing.T, f farm) {
		f.check(f.guest(0).write('1'))
		other := f.guest(1)
		f.check(other.write('2'))
		f.wantOwner(0)
		time.Sleep(idle)
		other.want(0, '2')
		f.wantOwner(1)
		f.Machines[storage].Crash()
		f.Machines[storage].Start()
		f.AwaitRecovery()
		other.want(0, '2')
	})
}

// A hand-over would wait for the hanging request, and all other requests with it.
func TestAnOwnerThatWaitsForACopyKeepsTheVDI(t *testing.T) {
	withFarm(t, func(_ *testing.T, f farm) {
		f.stall(0, storage, 2*idle)
		slow := f.guest(0).start('1')
		time.Sleep(idle)
		f.check(f.guest(1).writeAt(1, 0, '1'))
		f.check(<-slow)
		f.wantOwner(0)
	})
}

// Three guests count in one object. Their pauses move the disk among their gateways.
func TestNoWriteIsLostAcrossHandOvers(t *testing.T) {
	withFarm(t, func(t *testing.T, f farm) {
		var guests sync.WaitGroup
		for i := range 3 {
			writer, reader := f.guest(i), f.guest(storage)
			guests.Go(func() {
				for n := range byte(200) {
					if err := writer.writeAt(0, uint32(i), n); err != nil {
						t.Errorf("guest %d, write %d: %v", i, n, err)
					}
					reader.want(uint32(i), n)
					if n%10 == 0 {
						time.Sleep(idle - time.Duration(time.Now().UnixNano())%idle)      // until the next round
						time.Sleep(time.Duration((i+int(n)/10)%3) * 5 * time.Millisecond) // another guest begins each
					}
				}
			})
		}
		guests.Wait()
		if s, err := f.Machines[0].Admin().Status(t.Context(), f.vdi); err != nil || s.Generation < 50 {
			t.Errorf("got generation %d, %v; want many hand-overs", s.Generation, err)
		}
	})
}

func TestAWriteThatWaitedForASnapshotFindsItReadOnly(t *testing.T) {
	withFarm(t, func(t *testing.T, f farm) {
		owner, other := f.guest(0), f.guest(1)
		f.check(owner.write('1'))
		f.stall(2, storage, time.Second) // the plan's executor takes its time
		inFlight, taken := owner.start('2'), make(chan error, 1)
		go func() {
			_, err := f.Machines[2].Admin().NewVDI(t.Context(), "disk", proto.VDIBody{Size: 2 << 20, Base: f.vdi, SnapID: 1})
			taken <- err
		}()
		time.Sleep(time.Second / 2)
		for _, late := range []<-chan error{owner.start('3'), other.start('4')} {
			if err := <-late; !errors.Is(err, sheep.ErrReadOnly) {
				t.Errorf("got %v, want %v", err, sheep.ErrReadOnly)
			}
		}
		f.check(errors.Join(<-inFlight, <-taken))
		other.want(0, '2')
	})
}
