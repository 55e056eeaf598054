package attachment_test

import (
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/node/nodetest"
)

func TestEachClientHearsOfItsOwnLostWritesOnce(t *testing.T) {
	for gateway := range 2 {
		run(t, func(t *testing.T, w world) {
			w.check(w.order(sheep.OrderShare, ""))
			a, b, c := w.open(0, alice), w.open(gateway, bob), w.open(2, guest("10.0.0.3"))
			w.check(b.write('1'))
			w.check(b.flush())
			w.check(c.write('2'))
			w.check(a.write('3'))
			w.restart((*nodetest.Machine).Crash, w.Machines[storage])
			w.check(w.open(1, guest("10.0.0.4")).flush())
			w.check(b.flush())
			for _, writer := range []conn{a, c} {
				w.want(writer.flush(), sheep.ErrLostWrites)
				w.check(writer.flush())
			}
			time.Sleep(time.Second) // simulated time for the log
			w.restart((*nodetest.Machine).Stop, w.Machines[:storage]...)
			for _, who := range []sheep.Initiator{alice, bob} {
				w.check(w.open(1, who).flush())
			}
		})
	}
}

func TestALossOutlivesAllNodes(t *testing.T) {
	for name, tt := range map[string]struct {
		end  func(*nodetest.Machine)
		want error
	}{
		"a power cut":     {(*nodetest.Machine).Crash, sheep.ErrLostWrites},
		"an orderly stop": {(*nodetest.Machine).Stop, nil},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, w world) {
				w.check(w.open(0, alice).write('1'))
				w.restart(tt.end, w.Machines...)
				w.check(w.open(1, bob).flush())
				back := w.open(1, alice)
				w.want(back.flush(), tt.want)
				w.check(back.flush())
			})
		})
	}
}

func TestASnapshotHidesNoLoss(t *testing.T) {
	run(t, func(t *testing.T, w world) {
		w.check(w.open(0, alice).write('1'))
		w.restart((*nodetest.Machine).Crash, w.Machines[0], w.Machines[storage])
		back := w.open(1, alice)
		w.snapshot()
		synctest.Wait()
		w.want(back.flush(), sheep.ErrLostWrites)
		w.check(back.flush())
	})
}

func TestAClientThatHangsUpOverALossKeepsItsAttachment(t *testing.T) {
	run(t, func(t *testing.T, w world) {
		c := w.open(0, alice)
		w.check(c.write('1'))
		w.restart((*nodetest.Machine).Crash, w.Machines[storage])
		w.want(c.Close(t.Context(), true), sheep.ErrLostWrites)
		w.want(w.open(1, alice).flush(), sheep.ErrLostWrites)
	})
}

// The first connection knows of no unflushed write, because the client has gone on elsewhere.
func TestAnOlderConnectionTakesNoLossAway(t *testing.T) {
	run(t, func(t *testing.T, w world) {
		first := w.open(0, alice)
		w.check(first.write('1'))
		w.check(first.flush())
		second := w.open(1, alice)
		w.check(second.write('2'))
		w.restart((*nodetest.Machine).Crash, w.Machines[storage])
		_ = first.Flush(t.Context(), func() error { return first.disk.Flush(t.Context()) }) // nobody reads the answer
		time.Sleep(time.Second)                                                             // simulated time for the log
		w.want(second.flush(), sheep.ErrLostWrites)
	})
}

func TestALookTakesNoLossAway(t *testing.T) {
	for _, looker := range []sheep.Initiator{alice, withProcess(alice)} {
		run(t, func(t *testing.T, w world) {
			w.check(w.open(0, alice).write('1'))
			w.restart((*nodetest.Machine).Crash, w.Machines...)
			look := w.open(0, looker)
			w.want(look.flush(), sheep.ErrLostWrites) // it may be the writer
			look.close()
			time.Sleep(time.Second) // simulated time for the log
			back := w.open(0, alice)
			w.want(back.flush(), sheep.ErrLostWrites)
			w.check(back.write('2'))
			time.Sleep(time.Second)
			w.check(w.open(1, alice).flush())
		})
	}
}
