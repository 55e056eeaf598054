package vdi

import (
	"cmp"
	"context"
	"encoding/binary"
	"slices"
	"sync"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/inode"
)

// enter durably records that head v owns the new object ref. The slot named was when the
// creation began. The caller has exclusive access to ref. It releases the returned drops
// afterwards, because a release may wait for this VDI.
func (g *Guard) enter(ctx context.Context, v sheep.VDI, ref sheep.Ref, was sheep.VDIID) ([]drop, error) {
	if v.Hyper {
		return g.entries.enter(ctx, g, v, ref.ID.Index())
	}
	return g.enterSlot(ctx, v, ref, was)
}

// enterSlot is enter for a plain VDI. It locks only its slot, so the entries of concurrent
// creations share the syncs of the journals.
//
// A discard needs only the inode, and may overtake the copy of a shared object. It then
// counts as the later of the two requests, and enterSlot removes the copy.
func (g *Guard) enterSlot(ctx context.Context, v sheep.VDI, ref sheep.Ref, was sheep.VDIID) (drops []drop, err error) {
	index, head := ref.ID.Index(), v.Ref(sheep.InodeObject(v.ID))
	at := inode.SlotOffset(index)
	lock := sheep.Ref{ID: head.ID, Caller: g.caller}
	err = g.gateway.ExclusiveRange(ctx, lock, uint64(at), uint64(at+proto.MapEntrySize), func(_ *sheep.Caller, below sheep.Objects) error {
		old := make([]byte, proto.MapEntrySize)
		if err := below.Read(ctx, head, old, at); err != nil {
			return err
		}
		if now := inode.OwnerAt(old, 0); was != 0 && now != was && now != v.ID {
			return ignoreMissing(below.Remove(ctx, ref))
		}
		slot := binary.LittleEndian.AppendUint32(nil, uint32(v.ID))
		drops, err = replaceSlots(ctx, below, head, index, old, slot)
		g.watchers.notify(v.ID, index, slot, err)
		return err
	})
	if err != nil {
		return nil, err
	}
	return drops, nil
}

// A treeWriter enters new objects into the trees of hyper volumes by group commit. While one
// update of a tree is in flight, later creations queue. The first of them then writes for
// all. The zero value is ready.
type treeWriter struct {
	mu      sync.Mutex
	waiting map[sheep.VDIID][]*entryWaiter // guarded by mu; has the VDIs whose trees are being written
}

type entryWaiter struct {
	index uint32
	woken chan entryOutcome // gets the outcome, and before that perhaps the lead
}

// An entryOutcome says what has become of an entry.
type entryOutcome struct {
	lead    bool   // no outcome yet: the waiter must write the batch
	dropped []drop // what was there; the waiter has to release it
	err     error
}

// enter is Guard.enter for a hyper volume.
func (tw *treeWriter) enter(ctx context.Context, g *Guard, v sheep.VDI, index uint32) ([]drop, error) {
	w := &entryWaiter{index: index, woken: make(chan entryOutcome, 1)}
	tw.mu.Lock()
	others, busy := tw.waiting[v.ID]
	if !busy {
		if tw.waiting == nil {
			tw.waiting = make(map[sheep.VDIID][]*entryWaiter)
		}
		w.woken <- entryOutcome{lead: true}
	}
	tw.waiting[v.ID] = append(others, w)
	tw.mu.Unlock()
	o := <-w.woken
	if o.lead {
		tw.write(ctx, g, v)
		o = <-w.woken
	}
	return o.dropped, o.err
}

// write commits the queued entries, then makes the next waiter the leader. A leader writes
// one batch only, so a stream of creations cannot hold up its own answer.
func (tw *treeWriter) write(ctx context.Context, g *Guard, v sheep.VDI) {
	tw.mu.Lock()
	batch := tw.waiting[v.ID]
	tw.waiting[v.ID] = nil
	tw.mu.Unlock()
	enterBatch(ctx, g, v, batch)
	tw.mu.Lock()
	defer tw.mu.Unlock()
	if next := tw.waiting[v.ID]; len(next) > 0 {
		next[0].woken <- entryOutcome{lead: true}
	} else {
		delete(tw.waiting, v.ID)
	}
}

// enterBatch writes the entries of batch and wakes its waiters.
func enterBatch(ctx context.Context, g *Guard, v sheep.VDI, batch []*entryWaiter) {
	entries := make([]proto.BTreeEntry, len(batch))
	for i, w := range batch {
		entries[i] = proto.BTreeEntry{Index: w.index, VDI: v.ID}
	}
	slices.SortFunc(entries, func(a, b proto.BTreeEntry) int { return cmp.Compare(a.Index, b.Index) })
	drops, err := g.changeTree(ctx, v, v.Ref(sheep.InodeObject(v.ID)), func(treeLinks) ([]proto.BTreeEntry, error) { return entries, nil })
	for _, w := range batch {
		o := entryOutcome{err: err}
		if i := slices.IndexFunc(drops, func(d drop) bool { return d.index == w.index }); i >= 0 {
			o.dropped = drops[i : i+1]
		}
		w.woken <- o
	}
}
