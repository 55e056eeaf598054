package vdi

import (
	"context"
	"errors"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/inode"
)

// Related plans run one at a time, so one that released all objects of a large VDI would hold up
// every snapshot in its family. The deletion therefore only marks the inode, and then
// takes its name. The table has such a VDI as Reclaiming, and learns that from the mark
// after a restart. Each further plan releases one batch. The last one clears the mark.

const (
	// maxAtOnce is the most objects that a deletion releases before it answers. Scripts for
	// C Sheepdog count the objects of small disks right after that.
	maxAtOnce = 512

	reclaimBatch = 128 // objects that one plan releases
	reclaimWidth = 4   // of them at a time, so that clients do not queue behind removals
)

// ErrUnfinished says that a deletion has left objects for another plan.
var ErrUnfinished = errors.New("objects are left to release")

// DeletionBatch returns the part of the deletion of v that begins at the data object from.
func (g *Guard) DeletionBatch(v sheep.VDI, from uint32, p Plan) *Deletion {
	return &Deletion{guard: g, next: g.next, progress: p, vdi: v, background: true, from: from, quota: reclaimBatch}
}

// Next returns the data object at which the next batch begins, after ErrUnfinished.
func (d *Deletion) Next() uint32 { return d.from }

// countObjects counts the objects within size bytes, but not far beyond maxAtOnce. It stops
// at an error, because a VDI with a damaged map must still lose its name.
func (d *Deletion) countObjects(ctx context.Context, size uint64) (n int) {
	if d.vdi.Hyper {
		for _, err := range inode.NewTree(d.next, d.vdi).InUse(ctx) {
			if n++; err != nil || n > maxAtOnce {
				break
			}
		}
		return n
	}
	slots := uint32(min(size>>d.vdi.BlockShift+1, proto.MaxMapEntries))
	_ = inode.ReadMap(ctx, d.next, d.vdi, 0, slots, func(page inode.MapPage) error {
		for i := range page.Len() {
			if page.Owner(i) != 0 {
				n++
			}
		}
		if n > maxAtOnce {
			return ErrUnfinished
		}
		return nil
	})
	return n
}

// admit takes the data object at index into this plan's batch. If the batch is full, it
// returns false, and the next batch begins there.
func (d *Deletion) admit(index uint32) bool {
	if d.background && d.quota == 0 {
		d.from = index
		return false
	}
	d.quota--
	return true
}

// width returns how many objects are released at a time.
func (d *Deletion) width() int {
	if d.background {
		return reclaimWidth
	}
	return removals
}

// releasePage releases the objects of a page of the map, as far as the batch goes.
func (d *Deletion) releasePage(ctx context.Context, page inode.MapPage) error {
	end := 0
	for end < page.Len() && (page.Owner(end) == 0 || d.admit(page.First+uint32(end))) {
		end++
	}
	for from := 0; from < end; from += chunkSlots {
		if err := d.releaseSlots(ctx, page, from, min(from+chunkSlots, end)); err != nil {
			return err
		}
	}
	if end < page.Len() {
		return ErrUnfinished
	}
	return nil
}

// releaseLeaf is releasePage for a leaf of a hyper volume. A leaf keeps its released
// entries, so a new call of Reclaim releases them again, to no effect.
func (d *Deletion) releaseLeaf(ctx context.Context, entries []proto.BTreeEntry) error {
	for len(entries) > 0 && entries[0].Index < d.from {
		entries = entries[1:]
	}
	end := 0
	for end < len(entries) && (entries[end].VDI == 0 || entries[end].Index <= d.from || d.admit(entries[end].Index)) {
		end++
	}
	err := d.releaseEntries(ctx, entries[:end])
	if err == nil && end < len(entries) {
		return ErrUnfinished
	}
	return err
}
