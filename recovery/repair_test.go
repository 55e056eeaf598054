package recovery_test

import (
	"errors"
	"slices"
	"testing"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/replica"
)

// TestACheckThatComesLateLeavesNoStaleCopy: it has compared copies in an epoch in which another
// node was to hold the object. What that would get now misses the next write of the epoch.
func TestACheckThatComesLateLeavesNoStaleCopy(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		ref, before := reference(0), w.holders(reference(0))
		w.leave(before[0], true)
		time.Sleep(time.Second)
		guest := w.holders(ref)[slices.IndexFunc(w.holders(ref), func(m *machine) bool { return !slices.Contains(before, m) })]
		w.start(before[0], false)
		w.begin()
		settle(w)
		write := func(v uint64) {
			t.Helper()
			gateway := w.machines[5].life
			if err := gateway.fan.Write(gateway.ctx, ref, &sheep.Write{Data: content(v), Durable: true}); err != nil {
				t.Error(err)
			}
		}
		write(1)
		if err := guest.life.rec.Repair(guest.life.ctx, ref.ID, before[0].node.Addr); !errors.Is(err, replica.ErrNotHolder) {
			t.Errorf("got %v, want %v", err, replica.ErrNotHolder)
		}
		write(2)
		w.disable(true)
		for _, m := range w.machines[:5] {
			w.stop(m, true)
		}
		for _, m := range []*machine{guest, before[1], before[2]} {
			w.start(m, false)
		}
		w.begin()
		p, gateway := make([]byte, slotSize), w.machines[5].life
		if err := gateway.fan.Read(gateway.ctx, ref, p, 0); err != nil || p[0] != 2 {
			t.Errorf("read version %d, %v; want 2", p[0], err)
		}
	})
}

// TestARepairThatFailsIsDoneByRecovery: the copy that is to take the place of another is gone.
func TestARepairThatFailsIsDoneByRecovery(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		settle(w)
		ref, holders := reference(0), w.holders(reference(0))
		hold := make(chan struct{})
		w.mu.Lock()
		w.hold = hold
		w.mu.Unlock()
		repaired := make(chan error, 1)
		go func() {
			repaired <- holders[0].life.rec.Repair(holders[0].life.ctx, ref.ID, holders[1].node.Addr)
		}()
		time.Sleep(time.Second)
		if _, err := holders[1].life.store.Discard(ref.ID); err != nil {
			t.Fatal(err)
		}
		w.mu.Lock()
		w.hold = nil
		w.mu.Unlock()
		close(hold)
		if err := <-repaired; err == nil {
			t.Fatal("the object was fetched from a node that does not have it")
		}
		time.Sleep(time.Hour)
		if !holders[0].life.rec.AllUpToDate(w.epoch) {
			t.Error("recovery has not ended after an hour")
		}
	})
}
