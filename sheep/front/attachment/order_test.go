package attachment_test

import (
	"context"
	"net"
	"path/filepath"
	"testing"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/front/attachment"
)

// The client gives a change up at once, and its first gateway sees no hang-up.
func TestAChangeOnAnOlderConnectionUndoesNothing(t *testing.T) {
	changes := map[string]func(conn) error{
		"write":   func(c conn) error { return c.write('1') },
		"zero":    func(c conn) error { return c.zero(1) },
		"discard": func(c conn) error { return c.zero(objectSize) },
	}
	for meanwhile, fn := range map[string]func(w world, second conn){
		"nothing":           func(world, conn) {},
		"a snapshot":        func(w world, _ conn) { w.snapshot() },
		"the client closes": func(_ world, second conn) { second.close() },
		"its gateway dies":  func(w world, second conn) { w.check(second.flush()); w.Machines[1].Crash() },
	} {
		for name, change := range changes {
			for _, shared := range []bool{false, true} {
				t.Run(name+", then "+meanwhile, func(t *testing.T) {
					run(t, func(t *testing.T, w world) {
						if shared {
							w.check(w.order(sheep.OrderShare, ""))
						}
						w.check(w.Machines[storage].Host().Write(t.Context(), w.ref(), &sheep.Write{Data: []byte("0")})) // takes the ownership
						first := w.open(0, alice)
						w.check(first.write('0'))
						w.isolate(0, 5*time.Second)
						late := start(func() error { return change(first) })
						second := w.open(1, alice)
						w.check(second.write('2'))
						fn(w, second)
						w.want(<-late, sheep.ErrOvertaken)
						w.wantData('2')
					})
				})
			}
		}
	}
}

func (w world) ref() sheep.Ref {
	head, _ := w.Machines[storage].Parts().Cluster.VDITable().Head("disk")
	return sheep.Ref{ID: sheep.DataObject(head, 0)}
}

func TestAConnectionThatHasNeverWrittenIsOvertakenToo(t *testing.T) {
	run(t, func(t *testing.T, w world) {
		first, second := w.open(0, alice), w.open(1, alice)
		w.check(second.write('2'))
		second.close()
		w.want(first.write('1'), sheep.ErrOvertaken)
		w.check(w.open(0, alice).write('3'))
	})
}

// The third connection has the gateway of the first, and still has to claim.
func TestASuccessorOvertakesWhatWasBornBeforeIt(t *testing.T) {
	run(t, func(t *testing.T, w world) {
		w.check(w.open(0, alice).write('1'))
		second := w.open(1, alice)
		w.check(w.open(0, alice).write('3'))
		w.want(second.write('2'), sheep.ErrOvertaken)
	})
}

func TestANewConnectionWaitsForTheChangesOfItsSiblings(t *testing.T) {
	run(t, func(t *testing.T, w world) {
		first := w.open(0, alice)
		w.check(first.write('0'))
		older := start(func() error {
			return first.Change(t.Context(), nil, first.disk.VDI().ID, true, func() error {
				time.Sleep(time.Minute) // as for the map
				return first.disk.WriteAt(t.Context(), []byte("1"), 0, false)
			})
		})
		w.check(w.open(0, alice).write('2'))
		w.check(<-older)
		w.wantData('2')
	})
}

// The old connection shows no hang-up, and its door passes a write on only after a minute.
func TestANewConnectionWaitsForTheBacklogOfItsSiblings(t *testing.T) {
	run(t, func(t *testing.T, w world) {
		passed := make(chan struct{})
		first := w.connect(0, attachment.Connection{Client: alice, Barrier: func() <-chan struct{} { return passed }})
		w.check(first.write('0'))
		older := start(func() error {
			defer close(passed)
			time.Sleep(time.Minute)
			return first.write('1')
		})
		w.check(w.open(0, alice).write('2'))
		w.check(<-older)
		w.wantData('2')
	})
}

func TestASilentNodeDelaysNoNewOrIdleConnection(t *testing.T) {
	run(t, func(t *testing.T, w world) {
		for _, m := range w.Machines {
			w.Stall(m, w.Machines[2], time.Minute)
		}
		first := w.open(0, alice)
		for _, c := range []conn{first, w.open(0, alice), first} {
			if d := took(func() { w.check(c.write('1')) }); d > 50*time.Millisecond {
				t.Errorf("a first change took %v", d)
			}
			time.Sleep(5 * time.Second)
		}
	})
}

// The gateway reads the old connection's request only after it has served the new connection.
func TestASiblingThatHasHungUpBeginsNoChange(t *testing.T) {
	l, err := net.Listen("unix", filepath.Join(t.TempDir(), "s"))
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	near, err := net.Dial("unix", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	far, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer far.Close()
	run(t, func(t *testing.T, w world) {
		first := w.openOver(far, 0, alice)
		w.check(first.write('0'))
		near.Close()
		w.check(w.open(0, alice).write('2'))
		w.want(first.write('1'), sheep.ErrOvertaken)
	})
}

func TestANewConnectionWaitsForAChangeThatHasYetToClaim(t *testing.T) {
	run(t, func(t *testing.T, w world) {
		first := w.connect(0, attachment.Connection{Client: alice, Confirm: func(context.Context) error {
			time.Sleep(time.Minute) // as for the inode
			return nil
		}})
		older := start(func() error { return first.write('1') })
		w.check(w.open(0, alice).write('2'))
		w.check(<-older)
		w.wantData('2')
	})
}
