package recovery_test

import (
	"errors"
	"slices"
	"testing"
	"time"

	"sheepdog/sheep"
)

// TestAWriteOutlastsTheRepairOfACopyThatHadIt: a write is still on its way to two holders
// when the third, which has it, has to fetch the object again.
func TestAWriteOutlastsTheRepairOfACopyThatHadIt(t *testing.T) {
	for name, fail := range map[string]func(l *life, id sheep.ObjectID, from *machine){
		"it cannot be read":   func(l *life, id sheep.ObjectID, _ *machine) { l.rec.MarkBad(id) },
		"it had no room":      func(l *life, id sheep.ObjectID, _ *machine) { l.rec.MarkUnverified(id) },
		"a check replaces it": func(l *life, id sheep.ObjectID, from *machine) { _ = l.rec.Repair(l.ctx, id, from.node.Addr) },
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				settle(w)
				ref, holders, gateway := reference(0), w.holders(reference(0)), w.machines[5].life
				late := make(chan struct{})
				w.mu.Lock()
				w.late = barriers{holders[1].node.Addr: late, holders[2].node.Addr: late}
				w.mu.Unlock()
				written := make(chan error, 1)
				go func() { written <- gateway.fan.Write(gateway.ctx, ref, &sheep.Write{Data: content(77), Durable: true}) }()
				time.Sleep(time.Second)
				fail(holders[0].life, ref.ID, holders[1])
				time.Sleep(10 * time.Second)
				close(late)
				if err := <-written; err != nil {
					t.Fatal(err)
				}
				settle(w)
				for _, m := range holders {
					p := make([]byte, slotSize)
					ref.Epoch = w.epoch
					if err := m.life.replica.Read(t.Context(), ref, p, 0); err != nil || p[0] != 77 {
						t.Errorf("read version %d, %v from %v; want what was answered, 77", p[0], err, m.node)
					}
				}
			})
		})
	}
}

// TestAChangeOfAWholeObjectOutlastsTheGathering: it reaches one holder while that does not know
// yet which copies a dead node may have left unequal, and the others later.
func TestAChangeOfAWholeObjectOutlastsTheGathering(t *testing.T) {
	for _, removed := range []bool{true, false} {
		inWorld(t, func(t *testing.T, w *world) {
			settle(w)
			ref, holders, gateway := reference(0), w.holders(reference(0)), w.machines[5].life
			other := w.machines[slices.IndexFunc(w.machines, func(m *machine) bool { return !slices.Contains(holders, m) })]
			late, asking := make(chan struct{}), make(chan struct{})
			w.mu.Lock()
			w.late = barriers{holders[1].node.Addr: late, holders[2].node.Addr: late}
			w.asking = barriers{holders[0].node.Addr: asking}
			w.mu.Unlock()
			w.stop(other, false)
			w.begin()
			time.Sleep(time.Second)
			done := make(chan error, 1)
			go func() {
				if removed {
					done <- gateway.fan.Remove(gateway.ctx, ref)
				} else {
					done <- gateway.fan.Write(gateway.ctx, ref, &sheep.Write{Data: content(77), Create: true})
				}
			}()
			time.Sleep(time.Second)
			close(asking)
			time.Sleep(10 * time.Second)
			close(late)
			if err := <-done; err != nil {
				t.Fatal(err)
			}
			settle(w)
			for _, m := range holders {
				p := make([]byte, slotSize)
				ref.Epoch = w.epoch
				err := m.life.replica.Read(t.Context(), ref, p, 0)
				if removed && !errors.Is(err, sheep.ErrNoObject) || !removed && (err != nil || p[0] != 77) {
					t.Errorf("removed %t: read version %d, %v from %v", removed, p[0], err, m.node)
				}
			}
		})
	}
}
