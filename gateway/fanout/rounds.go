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
// that holder's next round after three steps:
//
//  1. A flush has succeeded that has named the round to the holder.
//  2. The deferred writes that were in flight then have ended.
//  3. A flush that began afterwards has succeeded, whichever nodes it has asked.
//
// The next number thus tells a holder that all is flushed that it took before the round. Each
// holder has rounds of its own, because a flush asks only some of them. tests/model/flush.pml
// checks that.

// rounds is the owner's state of one VDI. deferred.mu guards it.
type rounds struct {
	generation sheep.Generation
	epoch      sheep.Epoch
	holders    map[sheep.Incarnation]round // those that were asked in this generation and epoch
	first      uint32                      // the number of the others
	highest    uint32

	// Each successful flush closes a batch of writes.
	open    batch   // its counter is nil before the first write
	closed  []batch // oldest first; they may have writes in flight
	flushed uint64  // the writes of all lower batches have ended, and are flushed
}

// A round is the current one of a holder.
type round struct {
	number uint32
	after  uint64 // 0 before step 1; then the holder had taken only writes of lower batches
}

// A batch is the deferred writes that began between two flushes.
type batch struct {
	number uint64
	writes *atomic.Int32 // in flight
}

// startWrite counts a deferred write as in flight. The caller holds deferred.mu. It subtracts 1
// after the write is noted.
func (r *rounds) startWrite() *atomic.Int32 {
	if r.open.writes == nil {
		r.open.writes = new(atomic.Int32)
	}
	r.open.writes.Add(1)
	return r.open.writes
}

// ended returns the lowest batch that may have writes in flight.
func (r *rounds) ended() uint64 {
	r.closed = slices.DeleteFunc(r.closed, func(b batch) bool { return b.writes.Load() == 0 })
	if len(r.closed) > 0 {
		return r.closed[0].number
	}
	return r.open.number
}

// nameRounds enters the rounds of the targets of the owner's flush f.
func (d *deferred) nameRounds(f *sheep.Flush, v *nodes, targets []target) {
	d.mu.Lock()
	defer d.mu.Unlock()
	r := &d.backlog(f.VDI).rounds
	if r.generation != f.Generation || r.epoch != f.Epoch {
		r.generation, r.epoch, r.holders = f.Generation, f.Epoch, make(map[sheep.Incarnation]round)
		r.first = r.highest + 2 // the gap says that the last round has not ended
		r.highest = r.first
	}
	for k, t := range targets {
		holder := v.peers[t.node].Incarnation
		current, ok := r.holders[holder]
		switch {
		case !ok:
			current.number = r.first
		case current.after != 0 && current.after <= r.flushed:
			current = round{number: current.number + 1}
			if current.number == r.highest+1 {
				r.highest++
			}
		}
		r.holders[holder], targets[k].round = current, current.number
	}
}

// advance records that a flush of the targets has succeeded. ended is what the method of that
// name said before the flush.
func (d *deferred) advance(vdi sheep.VDIID, v *nodes, targets []target, ended uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	r := &d.backlog(vdi).rounds
	if r.open.writes != nil {
		r.closed = append(r.closed, r.open)
	}
	r.open, r.flushed = batch{number: r.open.number + 1}, max(r.flushed, ended)
	for _, t := range targets {
		holder := v.peers[t.node].Incarnation
		if r.holders[holder] == (round{number: t.round}) {
			r.holders[holder] = round{t.round, r.open.number}
		}
	}
}
