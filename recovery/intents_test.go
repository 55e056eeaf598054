package recovery_test

import (
	"errors"
	"testing"
	"time"

	"sheepdog/sheep"
)

// TestACopyStaysUnverifiedAfterItsIntentIsEvicted: a write has reached one copy only when its gateway
// dies, or all nodes lose their power. Until somebody compares the copies so much else is
// written that no intent log names the object any more.
func TestACopyStaysUnverifiedAfterItsIntentIsEvicted(t *testing.T) {
	for name, dead := range map[string]int{"the gateway dies": 5, "all lose their power": 0} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				ref, holders := withAStrayWrite(t, w)
				w.powerCycle(w.machines[dead:])
				gateway := w.machines[5].daemon
				for i := 1; i < objects; i++ {
					if err := gateway.fan.Write(gateway.ctx, reference(i), &sheep.Write{Data: content(1), Durable: true}); err != nil {
						t.Fatal(err)
					}
				}
				time.Sleep(time.Second)
				ref.Epoch = w.epoch
				read := make(map[uint64]bool)
				for _, m := range holders {
					if m.daemon.store.InIntentLog(ref.ID) {
						t.Fatalf("the intent log of %v names the object still", m.node)
					}
				}
				for _, m := range holders {
					p := make([]byte, slotSize)
					if err := m.daemon.replica.Read(t.Context(), ref, p, 0); err != nil {
						t.Fatal(err)
					}
					v, _ := version(p)
					read[v] = true
				}
				if len(read) != 1 {
					t.Errorf("the copies have the versions %v", read)
				}
			})
		})
	}
}

// TestAHolderHeedsTheIntentsOfOthers: a write has reached one copy only when its gateway dies, and
// no other intent log names the object. A client reads another copy, whose holder then leaves.
func TestAHolderHeedsTheIntentsOfOthers(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		ref, holders := withAStrayWrite(t, w)
		w.powerCycle(w.machines[5:])
		read := func(m *machine) byte {
			p := make([]byte, slotSize)
			ref.Epoch = w.epoch
			if err := m.daemon.replica.Read(t.Context(), ref, p, 0); err != nil {
				t.Fatal(err)
			}
			return p[0]
		}
		first := read(holders[0])
		w.stop(holders[0], false)
		w.stop(holders[2], false)
		w.begin()
		if second := read(holders[1]); second != first {
			t.Errorf("a client has read version %d, and then %d", first, second)
		}
	})
}

// withAStrayWrite gives the second holder of an object a write that the others lack. Only its intent
// log names the object. Recovery is disabled.
func withAStrayWrite(t *testing.T, w *world) (sheep.Ref, []*machine) {
	w.maxIntents = 2
	for _, m := range w.machines {
		w.stop(m, true)
		w.start(m, false)
	}
	w.begin()
	awaitHealed(w)
	writeAll(t, w.machines[5].daemon.fan)
	ref := reference(0)
	holders := w.holders(ref)
	ref.Epoch = w.epoch
	written := make(chan error, 1)
	holders[1].daemon.replica.StartWrite(t.Context(), ref, &sheep.Write{Data: content(77), Durable: true}, func(err error) { written <- err })
	if err := <-written; err != nil {
		t.Fatal(err)
	}
	w.disable(true)
	return ref, holders
}

// TestWhatWaitsIsNotReplacedByWhatIsOlder: the only node with the last write of an object
// is away. Whatever is found out about the older copies, nobody reads them, and the last
// write is there when the node is back.
func TestWhatWaitsIsNotReplacedByWhatIsOlder(t *testing.T) {
	for name, fn := range map[string]func(w *world, id sheep.ObjectID, holders []*machine) error{
		"a check compares them": func(w *world, id sheep.ObjectID, holders []*machine) error {
			for _, m := range holders {
				for _, from := range holders {
					if m == from || !from.daemon.store.Has(id) {
						continue
					}
					if err := m.daemon.rec.Repair(m.daemon.ctx, id, from.node.Addr); !errors.Is(err, sheep.ErrAgain) {
						return errors.Join(errors.New("it was repaired"), err)
					}
				}
			}
			return nil
		},
		"they could not be read for a moment": func(w *world, id sheep.ObjectID, holders []*machine) error {
			for _, m := range holders {
				m.daemon.rec.MarkBad(id)
			}
			return nil
		},
		"they had no room": func(w *world, id sheep.ObjectID, holders []*machine) error {
			for _, m := range holders {
				m.daemon.rec.MarkUnverified(id)
			}
			return nil
		},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				writeAll(t, w.machines[5].daemon.fan)
				awaitHealed(w)
				last, gateway, ref := w.machines[0], w.machines[5].daemon, reference(0)
				for _, m := range w.machines[1:5] {
					w.leave(m, true)
				}
				if err := gateway.fan.Write(gateway.ctx, ref, &sheep.Write{Data: content(77), Durable: true}); err != nil {
					t.Fatal(err)
				}
				w.stop(last, true)
				for _, m := range w.machines[1:5] {
					w.start(m, false)
				}
				w.begin()
				time.Sleep(10 * time.Second)
				if err := fn(w, ref.ID, w.holders(ref)); err != nil {
					t.Error(err)
				}
				p, read := make([]byte, slotSize), make(chan error, 1)
				go func() { read <- gateway.fan.Read(gateway.ctx, ref, p, 0) }()
				select {
				case err := <-read:
					t.Errorf("read version %d, %v; only an absent node has the last, 77", p[0], err)
					read <- err
				case <-time.After(time.Minute):
				}
				w.start(last, false)
				w.begin()
				if err := <-read; err != nil || p[0] != 77 {
					t.Errorf("read version %d, %v when the node is back; want 77", p[0], err)
				}
			})
		})
	}
}

// TestWhatWasFlushedOutlastsTheIntentLog: one holder loses a deferred write with its
// power. Before the others flush it, so much else is written that no intent log names the object.
func TestWhatWasFlushedOutlastsTheIntentLog(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.maxIntents = 2
		for _, m := range w.machines {
			w.stop(m, true)
			w.start(m, false)
		}
		w.begin()
		awaitHealed(w)
		w.disable(true)
		w.loseUnsynced = true
		ref, holders, gateway := reference(0), w.holders(reference(0)), w.machines[5].daemon
		for v := range uint64(3) { // the first puts the object into the intent log, durably
			if err := gateway.fan.Write(gateway.ctx, ref, &sheep.Write{Data: content(v)}); err != nil {
				t.Fatal(err)
			}
		}
		w.stop(holders[0], false)
		w.begin()
		for i := 1; i < objects; i++ {
			if err := gateway.fan.Write(gateway.ctx, reference(i), &sheep.Write{Data: content(1), Durable: true}); err != nil {
				t.Fatal(err)
			}
		}
		if err := gateway.fan.Flush(gateway.ctx, disk.ID); err != nil {
			t.Fatal(err)
		}
		for _, m := range holders[1:] {
			w.stop(m, false)
			w.begin()
		}
		for _, m := range holders {
			w.start(m, false)
			w.begin()
		}
		for range 3 {
			p := make([]byte, slotSize)
			if err := gateway.fan.Read(gateway.ctx, ref, p, 0); err != nil || p[0] != 2 {
				t.Errorf("read version %d, %v; want what was flushed, 2", p[0], err)
			}
		}
	})
}
