package vdi

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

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

// errUnfinished says that a deletion has left objects for another plan.
var errUnfinished = errors.New("objects are left to release")

// Reclaim releases the objects of a VDI that is Reclaiming, and returns when all are gone.
// After each batch it pauses for as long as the batch took. Any node may call it, also
// after an error or beside another call.
func (o *Operations) Reclaim(ctx context.Context, id sheep.VDIID) error {
	for plan := (reclaimPlan{VDI: id}); ; {
		began := time.Now()
		result, err := o.plan(ctx, sheep.Scope{VDI: id}, planReclaim, plan.encode())
		if err != nil {
			return err
		}
		m, err := decodeResult(result)
		if err != nil || m.Attr == 0 {
			return err
		}
		plan.From = m.Attr
		select {
		case <-time.After(min(time.Since(began), time.Second)):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// executeReclaim runs planReclaim.
func (o *Operations) executeReclaim(ctx context.Context, t Task, p reclaimPlan) (planResult, []sheep.VDIChange, error) {
	v, _ := o.dir.VDI(p.VDI)
	if !v.Deleted || !v.Reclaiming && !t.Retry { // a resumed plan may have cleared the mark
		return planResult{}, nil, nil
	}
	if err := t.Freeze(ctx, v.ID); err != nil {
		return planResult{}, nil, err
	}
	d := deletion{guard: o.guard, next: o.next, progress: o.progress, vdi: v, background: true, from: p.From, quota: reclaimBatch}
	switch err := d.run(ctx); {
	case errors.Is(err, errUnfinished):
		return planResult{VDI: v.ID, Attr: d.from}, nil, nil
	case err != nil:
		return planResult{}, nil, fmt.Errorf("release the objects of VDI %v: %w", v.ID, err)
	}
	v.Reclaiming = false
	return o.endDeletion(ctx, sheep.VDIChange{VDI: v})
}

// countObjects counts the objects within size bytes, but not far beyond maxAtOnce. It stops
// at an error, because a VDI with a damaged map must still lose its name.
func (d *deletion) countObjects(ctx context.Context, size uint64) (n int) {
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
			return errUnfinished
		}
		return nil
	})
	return n
}

// admit takes the data object at index into this plan's batch. If the batch is full, it
// returns false, and the next batch begins there.
func (d *deletion) admit(index uint32) bool {
	if d.background && d.quota == 0 {
		d.from = index
		return false
	}
	d.quota--
	return true
}

// width returns how many objects are released at a time.
func (d *deletion) width() int {
	if d.background {
		return reclaimWidth
	}
	return removals
}

// releasePage releases the objects of a page of the map, as far as the batch goes.
func (d *deletion) releasePage(ctx context.Context, page inode.MapPage) error {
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
		return errUnfinished
	}
	return nil
}

// releaseLeaf is releasePage for a leaf of a hyper volume. A leaf keeps its released
// entries, so a new call of Reclaim releases them again, to no effect.
func (d *deletion) releaseLeaf(ctx context.Context, entries []proto.BTreeEntry) error {
	for len(entries) > 0 && entries[0].Index < d.from {
		entries = entries[1:]
	}
	end := 0
	for end < len(entries) && (entries[end].VDI == 0 || entries[end].Index <= d.from || d.admit(entries[end].Index)) {
		end++
	}
	err := d.releaseEntries(ctx, entries[:end])
	if err == nil && end < len(entries) {
		return errUnfinished
	}
	return err
}

// reclaimPlan is the payload of planReclaim.
//
//	u8 version · u32 VDI, index of the first data object of the batch
type reclaimPlan struct {
	VDI  sheep.VDIID
	From uint32
}

func (p reclaimPlan) encode() []byte {
	le := binary.LittleEndian
	return le.AppendUint32(le.AppendUint32([]byte{planVersion}, uint32(p.VDI)), p.From)
}

func decodeReclaimPlan(b []byte) (reclaimPlan, error) {
	d := decoder{b: b}
	d.version()
	p := reclaimPlan{VDI: sheep.VDIID(d.uint32()), From: d.uint32()}
	return p, d.end("reclaim VDI")
}
