package fanout

import (
	"context"
	"errors"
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
	due := f.deferred.begin(vdi)
	err := f.retry(ctx, "flush", sheep.Ref{ID: sheep.InodeObject(vdi)}, func(v *nodes) error {
		if err := f.flushAll(ctx, v, vdi, f.scope(v, vdi, due)); err != nil {
			return err
		}
		return f.deferred.check(due.sets, v, vdi)
	})
	forget := func() { f.deferred.forget(vdi, due) }
	if err == nil {
		forget()
	}
	if lost, ok := errors.AsType[*sheep.LostWritesError](err); ok {
		lost.Forget = forget
	}
	return err
}

// scope returns the objects that the holders must verify before they answer a flush during
// recovery, or nil for all in their intent logs. Only an owner that has flushed under its
// present generation knows that no other object has unflushed writes.
func (f *Fanout) scope(v *nodes, vdi sheep.VDIID, due unflushed) []sheep.ObjectID {
	if v.complete || due.flushedUnder == 0 || due.flushedUnder != f.local.Generation(vdi) {
		return nil
	}
	return append(due.objects, sheep.InodeObject(vdi)) // never empty
}

// flushAll asks every storage node, not only those that have answered this gateway. Only
// the stores know what is unsynced, including the writes of a former owner.
func (f *Fanout) flushAll(ctx context.Context, v *nodes, vdi sheep.VDIID, scope []sheep.ObjectID) error {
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
			errs[k] = f.peers.Flush(ctx, v.peers[i], v.Epoch, vdi, scope)
			req.Answered(round, k)
		})
	}
	if own >= 0 {
		errs[own] = f.local.Flush(ctx, v.Epoch, vdi, scope)
		req.Answered(round, own)
	}
	wg.Wait()
	return worst(errs)
}
