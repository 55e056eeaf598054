package recovery_test

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/node"
	"sheepdog/sheep/node/nodetest"
	"sheepdog/sheep/rpc/proto"
)

// TestAWriteOutlastsTheRepairOfACopyThatHadIt: a write is still on its way to two holders
// when the third, which has it, has to fetch the object again.
func TestAWriteOutlastsTheRepairOfACopyThatHadIt(t *testing.T) {
	for name, fail := range map[string]func(ctx context.Context, l node.Parts, id sheep.ObjectID, from *nodetest.Machine){
		"it cannot be read": func(ctx context.Context, l node.Parts, id sheep.ObjectID, _ *nodetest.Machine) {
			l.Recovery.MarkBad(id)
		},
		"it had no room": func(ctx context.Context, l node.Parts, id sheep.ObjectID, _ *nodetest.Machine) {
			l.Recovery.MarkUnverified(id)
		},
		"a check replaces it": func(ctx context.Context, l node.Parts, id sheep.ObjectID, from *nodetest.Machine) {
			_ = l.Recovery.Repair(ctx, id, from.Config.Addr)
		},
	} {
		t.Run(name, func(t *testing.T) {
			inRig(t, func(t *testing.T, r *rig) {
				ref, holders, gateway := reference(0), r.Holders(reference(0)), r.gateway
				releaseChanges := r.holdChanges(holders[1:])
				written := make(chan error, 1)
				go func() {
					written <- gateway.Fanout.Write(t.Context(), ref, &sheep.Write{Data: content(77), Durable: true})
				}()
				time.Sleep(time.Second)
				fail(t.Context(), holders[0].Parts(), ref.ID, holders[1])
				time.Sleep(10 * time.Second)
				releaseChanges()
				if err := <-written; err != nil {
					t.Fatal(err)
				}
				r.heal()
				for _, m := range holders {
					p := make([]byte, slotSize)
					ref.Epoch = r.View().Epoch
					if err := m.Parts().Replica.Read(t.Context(), ref, p, 0); err != nil || p[0] != 77 {
						t.Errorf("read version %d, %v from %v; want what was answered, 77", p[0], err, m.Config.Addr)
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
		inRig(t, func(t *testing.T, r *rig) {
			ref, holders, gateway := reference(0), r.Holders(reference(0)), r.gateway
			other := r.nodes[slices.IndexFunc(r.nodes, func(m *nodetest.Machine) bool { return !slices.Contains(holders, m) })]
			releaseChanges := r.holdChanges(holders[1:])
			releaseIntents := r.hold(func(from, _ netip.AddrPort, h proto.Header) bool {
				return h.Op == proto.OpPeerIntents && from == holders[0].Config.Addr
			})
			other.Crash()
			time.Sleep(time.Second)
			done := make(chan error, 1)
			go func() {
				if removed {
					done <- gateway.Fanout.Remove(t.Context(), ref)
				} else {
					done <- gateway.Fanout.Write(t.Context(), ref, &sheep.Write{Data: content(77), Create: true})
				}
			}()
			time.Sleep(time.Second)
			releaseIntents()
			time.Sleep(10 * time.Second)
			releaseChanges()
			if err := <-done; err != nil {
				t.Fatal(err)
			}
			r.heal()
			for _, m := range holders {
				p := make([]byte, slotSize)
				ref.Epoch = r.View().Epoch
				err := m.Parts().Replica.Read(t.Context(), ref, p, 0)
				if removed && !errors.Is(err, sheep.ErrNoObject) || !removed && (err != nil || p[0] != 77) {
					t.Errorf("removed %t: read version %d, %v from %v", removed, p[0], err, m.Config.Addr)
				}
			}
		})
	}
}

// TestACreationOutlastsAnOlderVerification: a holder verifies a removed object, and an answer is late.
// The holder completes its recovery meanwhile, and a client creates the object again.
func TestACreationOutlastsAnOlderVerification(t *testing.T) {
	inRig(t, func(t *testing.T, r *rig) {
		ref, holders := reference(0), r.Holders(reference(0))
		m := holders[0]
		r.must(r.gateway.Fanout.Remove(t.Context(), ref))
		r.disable(true)
		m.Crash()
		r.start(m)
		ref.Epoch = r.View().Epoch
		var first atomic.Bool
		release := r.hold(func(from, to netip.AddrPort, h proto.Header) bool {
			return h.Op == proto.OpPeerStat && from == m.Config.Addr && !slices.Contains(holders, r.At(to)) && !first.Swap(true)
		})
		done := make(chan error, 2)
		go func() { done <- m.Parts().Recovery.Verify(t.Context(), ref) }()
		time.Sleep(100 * time.Millisecond)
		r.disable(false)
		time.Sleep(time.Second)
		if len(done) > 0 || !r.completed(m) {
			t.Fatal("the verification has not outlasted the recovery, so this test shows nothing")
		}
		go func() {
			done <- r.gateway.Fanout.Write(t.Context(), reference(0), &sheep.Write{Data: content(77), Create: true})
		}()
		time.Sleep(100 * time.Millisecond)
		release()
		r.must(errors.Join(<-done, <-done))
		p := make([]byte, slotSize)
		if err := m.Parts().Replica.Read(t.Context(), ref, p, 0); err != nil || p[0] != 77 {
			t.Errorf("read version %d, %v; want what was answered, 77", p[0], err)
		}
	})
}
