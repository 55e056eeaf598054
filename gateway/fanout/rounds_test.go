package fanout_test

import (
	"slices"
	"testing"
	"testing/synctest"

	"sheepdog/sheep"
)

// roundFlushes is how many flushes make the holders learn that an earlier write is flushed.
const roundFlushes = 4

// ownedFleet is a fleet whose gateway owns the VDI, and whose nodes verify only on demand.
func ownedFleet(t *testing.T) *fleet {
	f := newFleet(t, 3)
	f.gateway.Parts().Replica.Fence(vid, ref.Generation)
	f.must(f.gateway.Parts().Cluster.Recovery().SetRecovery(t.Context(), false))
	return f
}

func object(index uint32) sheep.Ref {
	r := ref
	r.ID = sheep.DataObject(vid, index)
	return r
}

// flush writes to all holders and flushes, as often as times says.
func (f *fleet) flush(times int) {
	for range times {
		f.must(f.Fanout.Write(f.t.Context(), object(9), create("beside")))
		wantFlushes(f.t, f, nil)
	}
}

func (f *fleet) wantUnflushed(when string, s *storage, r sheep.Ref, want bool) {
	f.t.Helper()
	if logged, got := s.Parts().Replica.Unflushed(r.ID); !logged || got != want {
		f.t.Errorf("%s: logged %v, unflushed %v; want true, %v", when, logged, got, want)
	}
}

func TestHoldersLearnWhichWritesAreFlushed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := ownedFleet(t)
		for range 3 {
			deferredWrite(t, f)
			f.wantUnflushed("after a write", f.nodes[0], ref, true)
			f.flush(roundFlushes)
			f.wantUnflushed("after flushes", f.nodes[0], ref, false)
		}
	})
}

// The flushes cover nothing of a write that one holder has yet to answer.
func TestNoRoundEndsBesideAnOlderWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := ownedFleet(t)
		deferredWrite(t, f)
		f.set(f.nodes[2], func(s *storage) { s.failWrites, s.failing = sheep.ErrAgain, object(2).ID })
		slow := begin(func() error { return f.Fanout.Write(t.Context(), object(2), create("slow")) })
		f.flush(2 * roundFlushes)
		slow.wantWaiting(t, "a holder refuses it")
		f.wantUnflushed("while the write is in flight", f.nodes[0], object(2), true)
		f.wantUnflushed("an older write", f.nodes[0], ref, true)
		f.set(f.nodes[2], func(s *storage) { s.failWrites = nil })
		slow.wantEnd(t, nil)
		f.flush(2 * roundFlushes)
		f.wantUnflushed("after its answer", f.nodes[0], object(2), false)
	})
}

// A holder has heard of a round that no flush has completed.
func TestANewEpochEndsNoRound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := ownedFleet(t)
		deferredWrite(t, f)
		f.set(f.nodes[2], func(s *storage) { s.fail = sheep.ErrIO })
		wantFlushes(t, f, sheep.ErrIO, sheep.ErrIO, sheep.ErrIO)
		f.restart(f.nodes[1])
		wantFlushes(t, f, sheep.ErrIO, sheep.ErrIO, sheep.ErrIO)
		f.wantUnflushed("after failed flushes", f.nodes[0], ref, true)
	})
}

// The owner's successor knows nothing of the writes, and one holder has restarted.
func TestTheFirstFlushOfAnOwnerVerifiesOnlyUnflushedObjects(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := ownedFleet(t)
		flushed, unflushed := object(1), object(2)
		f.must(f.Fanout.Write(t.Context(), flushed, create("flushed")))
		f.must(f.Fanout.Write(t.Context(), unflushed, create("flushed")))
		f.flush(roundFlushes)
		f.must(f.Fanout.Write(t.Context(), unflushed, &sheep.Write{Data: []byte("deferred")}))
		f.gateway.Parts().Replica.Fence(vid, ref.Generation+1)
		f.restart(f.nodes[0])
		wantFlushes(t, f, nil)
		for i, s := range f.nodes {
			got, err := s.Parts().Replica.States(t.Context(), f.View().Epoch, []sheep.ObjectID{flushed.ID, unflushed.ID})
			f.must(err)
			if got[0].UpToDate || !got[1].UpToDate {
				t.Errorf("node %d has verified the flushed object: %v, the unflushed one: %v", i, got[0].UpToDate, got[1].UpToDate)
			}
		}
	})
}

// A flush may first name a round to a holder long after another holder has heard of it.
func TestEachHolderHasItsOwnRounds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := flushedFleet(t, 6)
		slow, late := object(2), f.storage(f.Holders(object(2))[0])
		near, far := f.objectWhere(func(h []*storage) bool { return slices.Contains(h, late) }), f.objectWithout(late)
		writeAndFlush := func(r sheep.Ref) {
			f.must(f.Fanout.Write(t.Context(), r, create("beside")))
			wantFlushes(t, f, nil)
		}
		for elsewhere := range roundFlushes { // the slow write begins at each step of a round
			for range elsewhere {
				writeAndFlush(far)
			}
			refuser := f.storage(f.Holders(slow)[1])
			f.set(refuser, func(s *storage) { s.failWrites, s.failing = sheep.ErrAgain, slow.ID })
			write := begin(func() error { return f.Fanout.Write(t.Context(), slow, create("slow")) })
			for range roundFlushes {
				writeAndFlush(near)
			}
			f.wantUnflushed("while the write is in flight", late, slow, true)
			f.set(refuser, func(s *storage) { s.failWrites = nil })
			write.wantEnd(t, nil)
		}
	})
}
