package vdi

import (
	"cmp"
	"context"
	"encoding/binary"
	"slices"
	"sync"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
)

// A slotWriter enters new objects into maps by group commit. While one write to an inode
// is in flight, later creations queue. The first of them then writes for all, adjacent
// slots in one request. The zero value is ready.
type slotWriter struct {
	mu      sync.Mutex
	waiting map[sheep.VDIID][]*slotWaiter // guarded by mu; has the VDIs whose maps are being written
}

type slotWaiter struct {
	index uint32
	woken chan slotOutcome // gets the outcome, and before that perhaps the lead
}

// A slotOutcome says what has become of a slot.
type slotOutcome struct {
	lead    bool   // no outcome yet: the waiter must write the batch
	dropped []drop // what was there; the waiter has to release it
	err     error
}

// enter durably records that v owns the object at index, which must exist. The caller
// releases the returned drops outside Exclusive, because a release may wait for this
// VDI.
func (sw *slotWriter) enter(ctx context.Context, g *Guard, v sheep.VDI, index uint32) ([]drop, error) {
	w := &slotWaiter{index: index, woken: make(chan slotOutcome, 1)}
	sw.mu.Lock()
	others, busy := sw.waiting[v.ID]
	if !busy {
		if sw.waiting == nil {
			sw.waiting = make(map[sheep.VDIID][]*slotWaiter)
		}
		w.woken <- slotOutcome{lead: true}
	}
	sw.waiting[v.ID] = append(others, w)
	sw.mu.Unlock()
	o := <-w.woken
	if o.lead {
		sw.write(ctx, g, v)
		o = <-w.woken
	}
	return o.dropped, o.err
}

// write commits the queued slots, then makes the next waiter the leader. A leader writes
// one batch only, so a stream of creations cannot hold up its own answer.
func (sw *slotWriter) write(ctx context.Context, g *Guard, v sheep.VDI) {
	sw.mu.Lock()
	batch := sw.waiting[v.ID]
	sw.waiting[v.ID] = nil
	sw.mu.Unlock()
	slices.SortFunc(batch, func(a, b *slotWaiter) int { return cmp.Compare(a.index, b.index) })
	for from := 0; from < len(batch); {
		to := from + 1
		for to < len(batch) && (v.Hyper || batch[to].index == batch[to-1].index+1) {
			to++
		}
		enterRun(ctx, g, v, batch[from:to])
		from = to
	}
	sw.mu.Lock()
	defer sw.mu.Unlock()
	if next := sw.waiting[v.ID]; len(next) > 0 {
		next[0].woken <- slotOutcome{lead: true}
	} else {
		delete(sw.waiting, v.ID)
	}
}

// enterRun writes the slots of run and wakes its waiters. The slots are adjacent unless
// v is a hyper volume.
func enterRun(ctx context.Context, g *Guard, v sheep.VDI, run []*slotWaiter) {
	ref := v.Ref(sheep.InodeObject(v.ID))
	var drops []drop
	var err error
	if v.Hyper {
		drops, err = g.changeTree(ctx, v, ref, func(treeLinks) ([]proto.BTreeEntry, error) { return own(v.ID, run), nil })
	} else {
		slots := make([]byte, 0, len(run)*proto.MapEntrySize)
		for range run {
			slots = binary.LittleEndian.AppendUint32(slots, uint32(v.ID))
		}
		drops, err = g.changeMap(ctx, v, ref, run[0].index, slots, false)
	}
	for _, w := range run {
		o := slotOutcome{err: err}
		for i, d := range drops {
			if d.index == w.index {
				o.dropped = drops[i : i+1]
			}
		}
		w.woken <- o
	}
}

// own returns the entries of the objects of v that run waits for.
func own(v sheep.VDIID, run []*slotWaiter) []proto.BTreeEntry {
	entries := make([]proto.BTreeEntry, len(run))
	for i, w := range run {
		entries[i] = proto.BTreeEntry{Index: w.index, VDI: v}
	}
	return entries
}
