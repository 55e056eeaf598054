package fanout

import (
	"slices"
	"sync/atomic"

	"sheepdog/sheep"
)

// An owner's backlog dies with it. So the owner tells the holders which writes are flushed,
// and the first flush of its successor verifies only the other objects.
//
// Every flush names a round. A holder notes when it first hears of a round. The owner begins
// the next round after three steps:
//
//  1. A flush of the round has succeeded. So every holder has heard of the round.
//  2. The deferred writes that were in flight then have ended.
//  3. A flush that began afterwards has succeeded.
//
// The next number thus tells a holder that all is flushed that it took before the round.

// rounds is the owner's state of one VDI. deferred.mu guards it.
type rounds struct {
	generation sheep.Generation
	epoch      sheep.Epoch // a later epoch may have holders that have not heard of the round
	number     uint32
	heard      bool // step 1 is done

	open   *atomic.Int32   // counts writes in flight; nil before the first
	closed []*atomic.Int32 // such counters that step 1 has closed
}

// startWrite counts a deferred write as in flight. The caller subtracts 1 after note.
func (d *deferred) startWrite(vdi sheep.VDIID) *atomic.Int32 {
	d.mu.Lock()
	defer d.mu.Unlock()
	r := &d.backlog(vdi).rounds
	if r.open == nil {
		r.open = new(atomic.Int32)
	}
	r.open.Add(1)
	return r.open
}

// drained returns the number of the round if step 2 is done, else 0.
func (r *rounds) drained() uint32 {
	r.closed = slices.DeleteFunc(r.closed, func(writes *atomic.Int32) bool { return writes.Load() == 0 })
	if !r.heard || len(r.closed) > 0 {
		return 0
	}
	return r.number
}

// round returns the round for a flush of the owner with generation g in epoch e.
func (d *deferred) round(vdi sheep.VDIID, g sheep.Generation, e sheep.Epoch) uint32 {
	d.mu.Lock()
	defer d.mu.Unlock()
	r := &d.backlog(vdi).rounds
	if r.generation != g || r.epoch != e {
		r.generation, r.epoch, r.heard = g, e, false
		r.number += 2 // the gap says that the last round has not ended
	}
	return r.number
}

// advance records that a flush of the given round has succeeded. drained is what the method
// of that name said before the flush.
func (d *deferred) advance(vdi sheep.VDIID, round, drained uint32) {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch r := &d.backlog(vdi).rounds; {
	case r.number != round:
	case drained == round:
		r.number, r.heard = round+1, false
	case !r.heard:
		if r.heard = true; r.open != nil {
			r.closed, r.open = append(r.closed, r.open), nil
		}
	}
}
