package fanout

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"sheepdog/gateway/inflight"
	"sheepdog/sheep"
)

// Flush makes the deferred writes to vdi durable on every node of the current epoch. It
// covers all writes that were answered before the call, also if other flushes run.
//
// A node that has crashed may have lost the deferred writes that it answered. A write
// survives if enough of its holders are still the same incarnation: one for copies, the
// number of data strips for an erasure code. Otherwise Flush returns a
// *sheep.LostWritesError. It keeps doing so until the caller passes that error to
// sheep.Acked.
func (f *Fanout) Flush(ctx context.Context, vdi sheep.VDIID) error {
	answered, mark := f.deferred.answered(vdi)
	err := f.retry(ctx, "flush", sheep.Ref{ID: sheep.InodeObject(vdi)}, func(v *nodes) error {
		if err := f.flushAll(ctx, v, vdi); err != nil {
			return err
		}
		return f.deferred.check(answered, v, vdi)
	})
	forget := func() { f.deferred.forget(vdi, mark) }
	if err == nil {
		forget()
	}
	if lost, ok := errors.AsType[*sheep.LostWritesError](err); ok {
		lost.Forget = forget
	}
	return err
}

// flushAll asks every storage node, not only those that have answered this gateway. Only
// the stores know what is unsynced, including the writes of a former owner.
func (f *Fanout) flushAll(ctx context.Context, v *nodes, vdi sheep.VDIID) error {
	var holders []int
	for i, n := range v.Nodes {
		if v.Stores(n) || i == v.Self {
			holders = append(holders, i)
		}
	}
	errs := make([]error, len(holders))
	var wg sync.WaitGroup
	req := inflight.Of(ctx)
	round := req.Asks(v.Epoch, v.Nodes, holders, v.Self)
	own := -1
	for k, i := range holders {
		if i == v.Self {
			own = k
			continue
		}
		wg.Go(func() {
			errs[k] = f.peers.Flush(ctx, v.peers[i], v.Epoch, vdi)
			req.Answered(round, k)
		})
	}
	if own >= 0 {
		errs[own] = f.local.Flush(ctx, v.Epoch, vdi)
		req.Answered(round, own)
	}
	wg.Wait()
	return worst(errs)
}

// deferred records, for each VDI, which incarnations have answered deferred writes since
// the last flush. It keeps one entry for each list of holders, not for each write, so its
// size does not grow with the data.
type deferred struct {
	mu   sync.Mutex
	now  uint64                     // guarded by mu; grows with each flush that begins
	vdis map[sheep.VDIID]answerers  // guarded by mu
	safe map[sheep.Incarnation]bool // guarded by mu; incarnations that synced before they left
}

// Safe records that a node synced all its writes before it left. Its departure then is no
// write loss.
func (f *Fanout) Safe(inc sheep.Incarnation) {
	f.deferred.mu.Lock()
	defer f.deferred.mu.Unlock()
	if f.deferred.safe == nil {
		f.deferred.safe = make(map[sheep.Incarnation]bool)
	}
	f.deferred.safe[inc] = true
}

// answerers are the sets of nodes that answered deferred writes, each with the mark of its
// latest write. A set is one byte for the number of holders that a write needs, then eight
// bytes for the incarnation of each holder.
type answerers map[string]*uint64

// note records that the holders have answered a deferred write. It must be
// called before the write is answered.
func (d *deferred) note(v *nodes, ref sheep.Ref, holders []int) {
	var key [1 + 8*sheep.MaxCopies]byte
	vdi, set := ref.ID.VDI(), append(key[:0], byte(ref.Policy.Needed()))
	for _, i := range holders {
		set = binary.LittleEndian.AppendUint64(set, uint64(v.peers[i].Incarnation))
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	a := d.vdis[vdi]
	if latest, ok := a[string(set)]; ok {
		*latest = d.now
		return
	}
	if a == nil {
		a = make(answerers)
		if d.vdis == nil {
			d.vdis = make(map[sheep.VDIID]answerers)
		}
		d.vdis[vdi] = a
	}
	a[string(set)] = new(d.now)
}

// answered returns the sets that have answered deferred writes to vdi so far. These writes
// have marks below the returned one, and later writes do not.
func (d *deferred) answered(vdi sheep.VDIID) (sets []string, mark uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.now++
	return slices.Collect(maps.Keys(d.vdis[vdi])), d.now
}

// forget drops the sets that have answered no write since the mark.
func (d *deferred) forget(vdi sheep.VDIID, mark uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	a := d.vdis[vdi]
	maps.DeleteFunc(a, func(_ string, latest *uint64) bool { return *latest < mark })
	if len(a) == 0 {
		delete(d.vdis, vdi)
	}
}

// check returns a *sheep.LostWritesError if the writes of one of the sets may be lost.
//
// Holders that have left cleanly lose nothing, but they do not make up for one that has
// crashed. Its copy may be chosen over theirs, and a primary rolls back a write that too few
// present strips have.
func (d *deferred) check(sets []string, v *nodes, vdi sheep.VDIID) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, set := range sets {
		needed, alive, crashed := int(set[0]), 0, 0
		for b := range slices.Chunk([]byte(set[1:]), 8) {
			inc := sheep.Incarnation(binary.LittleEndian.Uint64(b))
			if _, member := v.Member(inc); member {
				alive++
			} else if !d.safe[inc] {
				crashed++
			}
		}
		if holders := len(set) / 8; alive < needed && crashed > 0 {
			why := fmt.Sprintf("%d of the %d nodes that held some deferred writes are gone in epoch %d", holders-alive, holders, v.Epoch)
			return &sheep.LostWritesError{VDI: vdi, Why: why}
		}
	}
	return nil
}
