package store_test

import (
	"math/rand/v2"
	"testing"
	"testing/synctest"

	"sheepdog/sheep"
	"sheepdog/sheep/sheeptest"
)

func TestAKillUndoesNoAnsweredWrite(t *testing.T) {
	inCloneRig(t, func(t *testing.T, r *cloneRig) {
		seed := sheeptest.Seeds(t, 1)[0]
		t.Logf("SHEEP_TEST_SEED=%d", seed)
		rng, id := rand.New(rand.NewPCG(seed, 0)), sheep.DataObject(2, 0)
		want := r.clone(id)
		for step := 0; step < 300 && !t.Failed(); step++ {
			n := 512 * (1 + rng.IntN(cloneSize/512>>rng.IntN(4)))
			w := sheep.Write{Off: uint32(rng.IntN(cloneSize - n + 1)), Data: filled(byte(step), n)}
			switch rng.IntN(20) {
			case 0:
				w.Create = true
				clear(want)
			case 1:
				committed(r.t)(r.Remove(id, 1))
				want = r.clone(id)
			case 2:
				must(t, r.Flush(t.Context(), id.VDI()))
			case 3, 4:
				w.Data, w.Zero, w.Allocate = nil, uint32(n), step%2 == 0
				clear(want[w.Off:][:n])
			}
			committed(r.t)(r.Write(id, cloneSize, 1, &w))
			copy(want[w.Off:], w.Data)
			r.WriteOut()
			synctest.Wait()
			after := reopen(t, r.disk.Kill())
			wantBytes(t, after, id, 0, want)
			closeStore(t, after, false)
		}
	})
}
