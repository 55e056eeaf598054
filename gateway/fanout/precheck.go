package fanout

import (
	"context"
	"slices"
	"sync"

	"sheepdog/sheep"
	"sheepdog/sheep/base/inflight"
)

// maxPrechecks bounds the objects whose pre-write check is remembered.
const maxPrechecks = 1 << 16

// prechecks records which objects have had their pre-write check in this epoch. During
// recovery a holder compares its copy with the others at the first request. If that
// request were a write, the copies would differ, and the holder would fetch the whole
// object. A holder may also wait for an absent node. The data of writes must not fill its
// memory meanwhile.
type prechecks struct {
	mu    sync.Mutex
	epoch sheep.Epoch
	done  map[sheep.ObjectID]chan struct{} // of epoch; closed when the holders have answered
}

// begin returns a channel that is closed when the object's check in epoch e is over. If
// mine is set, the caller must run the check and close the channel.
func (s *prechecks) begin(e sheep.Epoch, id sheep.ObjectID) (done chan struct{}, mine bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.epoch != e || len(s.done) >= maxPrechecks {
		s.epoch, s.done = e, make(map[sheep.ObjectID]chan struct{})
	}
	done, ok := s.done[id]
	if !ok {
		done = make(chan struct{})
		s.done[id] = done
	}
	return done, !ok
}

// precheck makes all holders verify their copies before the first write to the object in
// this epoch. It ignores their errors: the write meets them again.
func (f replicas) precheck(ctx context.Context, v *nodes, ref sheep.Ref, holders []int) {
	if v.complete {
		return
	}
	if done, mine := f.prechecks.begin(v.Epoch, ref.ID); mine {
		f.checkCopies(ctx, v, ref, slices.Clone(holders))
		close(done)
	} else {
		<-done
	}
}

// checkCopies reads one byte from each holder, which makes the holder verify its copy. It
// waits for all answers.
func (f replicas) checkCopies(ctx context.Context, v *nodes, ref sheep.Ref, holders []int) {
	ref.OnStale = sheep.StaleReject
	var wg sync.WaitGroup
	req := inflight.Of(ctx)
	round := req.Asks(v.Epoch, v.Nodes, holders, v.Self)
	for k, i := range holders {
		wg.Go(func() {
			_ = f.readCopy(ctx, v, i, ref, make([]byte, 1), 0)
			req.Answered(round, k)
		})
	}
	wg.Wait()
}
