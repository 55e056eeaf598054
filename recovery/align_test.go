package recovery_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"sheepdog/sheep"
)

// A dead member's write has reached one copy. Either version may win, but the one that a
// client has read must stay when the holder that served the read leaves.
func TestAReadOutlastsTheHolderThatServedIt(t *testing.T) {
	for i := range 9 {
		written, served := i/3, i%3
		t.Run(fmt.Sprintf("written to %d, read from %d", written, served), func(t *testing.T) {
			inRig(t, func(t *testing.T, r *rig) {
				r.disable(true)
				ref := reference(0)
				holders := r.Holders(ref)
				holders[written].WriteCopy(ref.ID, r.View().Epoch, sheep.Write{Data: content(1), Durable: true})
				r.Machines[5].Crash()

				first, second := make([]byte, slotSize), make([]byte, slotSize)
				ref.Epoch = r.View().Epoch
				r.must(holders[served].Parts().Replica.Read(t.Context(), ref, first, 0))
				holders[served].Crash()
				r.must(holders[(served+1)%3].Parts().Fanout.Read(t.Context(), ref, second, 0))
				if first[0] != second[0] {
					t.Errorf("read version %d, and then version %d", first[0], second[0])
				}
			})
		})
	}
}

// A holder loses deferred writes, the other two flush them and leave, and the first one
// returns. Its stand-in has seen no write, but does not know of the flush.
func TestAStandInDoesNotVouchForACopyThatLostWrites(t *testing.T) {
	inRig(t, func(t *testing.T, r *rig) {
		r.disable(true)
		ref, fan := reference(0), r.gateway.Fanout
		holders := r.Holders(ref)
		for v := range uint64(3) {
			r.must(fan.Write(t.Context(), ref, &sheep.Write{Data: content(v)}))
		}
		holders[0].Crash()
		r.must(fan.Flush(t.Context(), disk.ID))
		holders[1].Crash()
		holders[2].Crash()
		r.start(holders[0])

		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		p := make([]byte, slotSize)
		if err := fan.Read(ctx, ref, p, 0); err == nil {
			t.Errorf("read version %d while both flushed copies are away", p[0])
		}
		r.start(holders[1])
		r.start(holders[2])
		if err := fan.Read(t.Context(), ref, p, 0); err != nil || p[0] != 2 {
			t.Errorf("read version %d, %v; want what was flushed, 2", p[0], err)
		}
	})
}
