package vdi

import (
	"cmp"
	"context"
	"encoding/binary"
	"slices"
	"sync"

	"sheepdog/sheep"
	"sheepdog/sheep/proto"
)

// A slotWriter enters new objects into the maps of VDIs, at the gateway that owns
// them. While one write to an inode is under way those who come wait, and then one
// of them writes for all: neighbours in one request. The zero slotWriter is ready
// for use.
type slotWriter struct {
	mu      sync.Mutex
	waiting map[sheep.VDIID][]*slotWaiter // guarded by mu; has the VDIs whose maps are being written
}

type slotWaiter struct {
	index uint32
	woken chan slotOutcome // receives once it is written, and before if it is its turn to write
}

// A slotOutcome says what has become of a slot.
type slotOutcome struct {
	lead    bool   // nothing: it is the waiter's turn to write
	dropped []drop // what was there; the waiter has to release it
	err     error
}

// enter writes that v owns the object at index, which exists. The map is durable when
// it returns. The caller releases what it returns when it has nothing in flight: that
// may have to wait for the VDI.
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

// write writes for all who wait, and has the next write when it is done.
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

// enterRun enters the objects of those who wait, neighbours unless v is a hyper
// volume, and tells them.
func enterRun(ctx context.Context, g *Guard, v sheep.VDI, run []*slotWaiter) {
	ref := v.Ref(sheep.InodeObject(v.ID))
	var drops []drop
	var err error
	if v.Hyper {
		err = g.changeTree(ctx, v, ref, func(treeLinks) ([]proto.BTreeEntry, error) { return own(v.ID, run), nil })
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
