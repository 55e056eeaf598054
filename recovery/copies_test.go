package recovery_test

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/node/nodetest"
	"sheepdog/sheep/replica"
	"sheepdog/sheep/store/vfs/vfstest"
)

func TestANodeThatDoesNotHoldAnObjectSaysSo(t *testing.T) {
	inRig(t, func(t *testing.T, r *rig) {
		r.disable(true)
		r.nextEpoch()
		time.Sleep(time.Second)
		ref, holders := reference(0), r.Holders(reference(0))
		ref.Epoch = r.View().Epoch
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		for _, m := range r.nodes {
			var want error
			if !slices.Contains(holders, m) {
				want = replica.ErrNotHolder
			}
			if err := m.Parts().Replica.Read(ctx, ref, make([]byte, 8), 0); !errors.Is(err, want) {
				t.Errorf("read from %v: got %v, want %v", m.Config.Addr, err, want)
			}
		}
	})
}

func TestACopyThatHadNoRoomForAWriteIsNotReadUntilItIsEqual(t *testing.T) {
	inRig(t, func(t *testing.T, r *rig) {
		r.disable(true) // or the full node would give objects away
		ref, full, gateway := reference(0), r.Holders(reference(0))[1], r.gateway
		full.Disk.SetFree(0)
		again := &sheep.Write{Data: content(7), Create: true}
		if err := gateway.Fanout.Write(t.Context(), ref, again); !errors.Is(err, sheep.ErrNoSpace) {
			t.Fatalf("got %v, want %v", err, sheep.ErrNoSpace)
		}
		ref.Epoch = r.View().Epoch
		p := make([]byte, slotSize)
		if err := full.Parts().Replica.Read(t.Context(), ref, p, 0); !errors.Is(err, sheep.ErrNoSpace) {
			t.Errorf("read of the copy that lacks the write: got %v, want %v", err, sheep.ErrNoSpace)
		}
		if err := gateway.Fanout.Read(t.Context(), ref, p, 0); err != nil || p[0] != 7 {
			t.Errorf("read: %d, %v; want it from another copy", p[0], err)
		}
		full.Disk.SetFree(1 << 40)
		if err := full.Parts().Replica.Read(t.Context(), ref, p, 0); err != nil || p[0] != 7 {
			t.Errorf("read when there is room: %d, %v", p[0], err)
		}
	})
}

// The full holder compares its copy with the others before these have the write.
func TestACopyThatHadNoRoomIsComparedAfterTheOthersHaveTheWrite(t *testing.T) {
	inRig(t, func(t *testing.T, r *rig) {
		r.disable(true)
		ref, holders := reference(0), r.Holders(reference(0))
		full, p := holders[0], make([]byte, slotSize)
		write := func(v uint64) error {
			return r.gateway.Fanout.Write(t.Context(), ref, &sheep.Write{Data: content(v), Create: true})
		}
		full.Disk.SetFree(0)
		if err := write(6); !errors.Is(err, sheep.ErrNoSpace) { // the node learns that it must keep its objects
			t.Fatalf("got %v, want %v", err, sheep.ErrNoSpace)
		}
		release, written := r.holdChanges(holders[1:]), make(chan error)
		go func() { written <- write(7) }()
		time.Sleep(time.Second)
		full.Disk.SetFree(1 << 40)
		current := ref
		current.Epoch = r.View().Epoch
		r.must(full.Parts().Replica.Read(t.Context(), current, p, 0))
		release()
		err := <-written
		for _, m := range holders {
			if r.must(m.Parts().Replica.Read(t.Context(), current, p, 0)); p[0] != 7 {
				t.Errorf("%v lacks the write that the others have; its error was %v", m.Config.Addr, err)
			}
		}
	})
}

// TestACopyThatNobodyElseHasIsReadAgain: an error that passes has hit all copies.
func TestACopyThatNobodyElseHasIsReadAgain(t *testing.T) {
	inRig(t, func(t *testing.T, r *rig) {
		ref, gateway := reference(0), r.gateway
		if err := gateway.Fanout.Write(t.Context(), ref, &sheep.Write{Data: content(7), Create: true}); err != nil {
			t.Fatal(err)
		}
		for _, m := range r.Holders(ref) {
			m.Parts().Recovery.MarkBad(ref.ID)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		p := make([]byte, slotSize)
		if err := gateway.Fanout.Read(ctx, ref, p, 0); err != nil || p[0] != 7 {
			t.Errorf("read: %d, %v", p[0], err)
		}
	})
}

// TestASurplusCopyThatWasRemovedIsNoProofOfAbsence: a node held an object for
// an epoch, removed it as surplus and started again. That it has none says
// nothing about any epoch.
func TestASurplusCopyThatWasRemovedIsNoProofOfAbsence(t *testing.T) {
	inRig(t, func(t *testing.T, r *rig) {
		ref, before := reference(0), r.Holders(reference(0))
		r.heal()
		before[0].Stop()
		time.Sleep(time.Second)
		r.heal()
		guest := r.Holders(ref)[slices.IndexFunc(r.Holders(ref), func(m *nodetest.Machine) bool { return !slices.Contains(before, m) })]
		if !guest.Store().Has(ref.ID) {
			t.Fatal("the node that holds it meanwhile has not fetched it")
		}
		r.start(before[0])
		r.heal()
		time.Sleep(time.Second)
		if guest.Store().Has(ref.ID) {
			t.Fatal("the surplus copy has not been removed")
		}
		guest.Stop()
		r.disable(true)
		r.start(guest)
		time.Sleep(time.Second)
		if s := guest.Parts().Recovery.State(ref.ID); s.Exists || s.UpToDate || s.UpToDateIn != 0 {
			t.Errorf("got %+v, want nothing claimed", s)
		}
	})
}

// TestWritesGoOnWhileACopyIsFetched: a node lacks objects that clients write. They
// do not wait for it, and what it has in the end is what the others have.
func TestWritesGoOnWhileACopyIsFetched(t *testing.T) {
	for _, when := range []string{"during the fetch", "before it", "until it is over"} {
		t.Run(when, func(t *testing.T) {
			inRig(t, func(t *testing.T, r *rig) {
				ref, gateway := reference(0), r.gateway
				r.heal()
				r.Holders(ref)[0].Crash()
				r.heal()
				fresh := r.Holders(ref)[2]
				fresh.Crash()
				fresh.Disk = vfstest.NewMemory(1 << 40)
				release := r.holdFetches()
				r.disable(when == "before it")
				r.start(fresh)
				time.Sleep(10 * time.Second)
				write := func(k int, v uint64) {
					t.Helper()
					ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
					defer cancel()
					if err := gateway.Fanout.Write(ctx, ref, &sheep.Write{Off: uint32(k * slotSize), Data: content(v), Durable: k%2 == 0}); err != nil {
						t.Fatal(err)
					}
				}
				for v := range uint64(3) {
					for k := range slots / 2 {
						write(k, v+1)
					}
				}
				p := make([]byte, slotSize)
				if err := gateway.Fanout.Read(t.Context(), ref, p, 0); err != nil {
					t.Fatal(err)
				}
				if v, _ := version(p); v != 3 {
					t.Errorf("read version %d, want 3", v)
				}
				if fresh.Store().Has(ref.ID) {
					t.Fatal("the object has been fetched")
				}
				release()
				if when == "until it is over" {
					for v := range uint64(100) {
						for k := range slots {
							write(k, v+4)
						}
					}
				}
				r.disable(false)
				r.heal()
				var first []byte
				for _, m := range r.Holders(ref) {
					p := make([]byte, objectSize)
					if err := m.Store().Read(ref.ID, 0, p, 0); err != nil {
						t.Fatal(err)
					}
					if first == nil {
						first = p
					}
					if info, err := m.Store().Stat(ref.ID); !bytes.Equal(p, first) || err != nil || info.WriteEpoch != r.View().Epoch {
						t.Errorf("the copy of %v is another one, or not known to be of epoch %d: %+v, %v", m.Config.Addr, r.View().Epoch, info, err)
					}
				}
				if v, _ := version(first); v < 3 {
					t.Errorf("the copies have version %d", v)
				}
			})
		})
	}
}

// TestAWriteThatNobodyWaitsForIsNotDone: its gateway has repeated it, and written again.
func TestAWriteThatNobodyWaitsForIsNotDone(t *testing.T) {
	inRig(t, func(t *testing.T, r *rig) {
		ref, holder := reference(0), r.Holders(reference(0))[0].Parts()
		ref.Epoch = r.View().Epoch
		gone, cancel := context.WithCancel(t.Context())
		cancel()
		for _, create := range []bool{false, true} { // inline, and on a goroutine
			answer := make(chan error, 1)
			holder.Replica.StartWrite(gone, ref, &sheep.Write{Data: content(7), Create: create}, func(err error) { answer <- err })
			if err := <-answer; !errors.Is(err, context.Canceled) {
				t.Errorf("got %v, want %v", err, context.Canceled)
			}
		}
		p := make([]byte, slotSize)
		if err := holder.Replica.Read(t.Context(), ref, p, 0); err != nil || p[0] != 0 {
			t.Errorf("read version %d, %v; want none", p[0], err)
		}
	})
}

// TestARepairThatFailsIsDoneByRecovery: the copy that is to take the place of another is gone.
func TestARepairThatFailsIsDoneByRecovery(t *testing.T) {
	inRig(t, func(t *testing.T, r *rig) {
		ref, holders := reference(0), r.Holders(reference(0))
		release := r.holdFetches()
		repaired := make(chan error, 1)
		go func() {
			repaired <- holders[0].Parts().Recovery.Repair(t.Context(), ref.ID, holders[1].Config.Addr)
		}()
		time.Sleep(time.Second)
		if _, err := holders[1].Store().Discard(ref.ID); err != nil {
			t.Fatal(err)
		}
		release()
		if err := <-repaired; err == nil {
			t.Fatal("the object was fetched from a node that does not have it")
		}
		time.Sleep(10 * time.Minute)
		if !holders[0].Parts().Recovery.AllUpToDate(r.View().Epoch) {
			t.Error("recovery has not ended after ten minutes")
		}
	})
}
