package replica

import (
	"sync"

	"sheepdog/sheep"
	"sheepdog/sheep/store"
)

// rounds is what the flushes of one VDI have told this node. gateway/fanout/rounds.go has the
// owner's side.
type rounds struct {
	mu         sync.Mutex
	generation sheep.Generation // guarded by mu, like all below
	epoch      sheep.Epoch
	number     uint32
	began      store.Tick // this node first heard of the round
	flushed    store.Tick // every earlier write is flushed, or was never answered
}

// noteRound records the round of a flush. Only the direct successor of a round ends it.
func (r *Replica) noteRound(f sheep.Flush) {
	if f.Generation == 0 {
		return
	}
	s := &r.fence(f.VDI).rounds
	s.mu.Lock()
	defer s.mu.Unlock()
	same := f.Generation == s.generation && f.Epoch == s.epoch
	if f.Generation < s.generation || same && int32(f.Round-s.number) <= 0 {
		return
	}
	if same && f.Round == s.number+1 {
		s.flushed = s.began
	}
	s.generation, s.epoch, s.number, s.began = f.Generation, f.Epoch, f.Round, r.store.Tick()
}

// Unflushed reports whether the intent log names id, and if so, whether a write that this
// node has taken may still wait for a client's flush.
func (r *Replica) Unflushed(id sheep.ObjectID) (logged, unflushed bool) {
	s := &r.fence(id.VDI()).rounds
	s.mu.Lock()
	flushed := s.flushed
	s.mu.Unlock()
	return r.store.WrittenSince(id, flushed)
}
