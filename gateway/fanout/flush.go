package fanout

import (
	"context"
	"errors"
	"sync"

	"sheepdog/sheep"
	"sheepdog/sheep/base/inflight"
)

// Flush makes the deferred writes to vdi durable on every node of the current epoch. It
// covers all writes that were answered before the call, also if other flushes run.
//
// A node that has crashed may have lost the deferred writes that it answered. A write
// survives if enough of its holders are still the same incarnation, and no copy of the VDI has
// failed there: one for copies, the number of data strips for an erasure code. Otherwise Flush returns a
// *sheep.LostWritesError. It keeps doing so until the caller passes that error to
// sheep.Acked.
func (f *Fanout) Flush(ctx context.Context, vdi sheep.VDIID) error {
	due := f.deferred.begin(vdi)
	var req sheep.Flush
	err := f.retry(ctx, "flush", sheep.Ref{ID: sheep.InodeObject(vdi)}, func(v *nodes) error {
		req = f.flushRequest(v, vdi, due)
		if err := f.flushAll(ctx, v, req); err != nil {
			return err
		}
		return f.deferred.check(due, v, vdi)
	})
	forget := func() { f.deferred.forget(vdi, due) }
	if err == nil {
		forget()
	}
	if err == nil && req.Generation != 0 {
		f.deferred.advance(vdi, req.Round, due.drained)
	}
	if lost, ok := errors.AsType[*sheep.LostWritesError](err); ok {
		lost.Forget = forget
	}
	return err
}

// Announce returns when every storage node knows generation g of vdi. From then on they refuse
// the reads of gateways that are behind the cluster log. A write tells its holders by itself,
// so only an owner that holds writes back needs Announce. A node that joins later has the log.
func (f *Fanout) Announce(ctx context.Context, vdi sheep.VDIID, g sheep.Generation) error {
	inode := sheep.InodeObject(vdi)
	return f.retry(ctx, "flush", sheep.Ref{ID: inode}, func(v *nodes) error {
		return f.flushAll(ctx, v, sheep.Flush{VDI: vdi, Epoch: v.Epoch, Generation: g, Scope: []sheep.ObjectID{inode}})
	})
}

// flushRequest returns the flush for the nodes of v. During recovery it names a scope if it
// can: only an owner that has flushed under its present generation knows that no other object
// has unflushed writes.
func (f *Fanout) flushRequest(v *nodes, vdi sheep.VDIID, due unflushed) sheep.Flush {
	req, owner := sheep.Flush{VDI: vdi, Epoch: v.Epoch}, f.local.Generation(vdi)
	if owner == 0 {
		return req
	}
	if due.generation == owner {
		req.Generation, req.Round = owner, f.deferred.round(vdi, owner, v.Epoch)
	}
	if !v.complete && due.flushedUnder == owner {
		req.Scope = append(due.objects, sheep.InodeObject(vdi)) // never empty
	}
	return req
}

// flushAll asks every storage node, not only those that have answered this gateway. Only
// the stores know what is unsynced, including the writes of a former owner.
func (f *Fanout) flushAll(ctx context.Context, v *nodes, flush sheep.Flush) error {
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
	answered := func(k int, failures uint64, err error) {
		errs[k] = err
		f.deferred.noteFailures(flush.VDI, v.peers[holders[k]].Incarnation, failures)
		req.Answered(round, k)
	}
	own := -1
	for k, i := range holders {
		if i == v.Self {
			own = k
			continue
		}
		wg.Go(func() {
			failures, err := f.peers.Flush(ctx, v.peers[i], flush)
			answered(k, failures, err)
		})
	}
	if own >= 0 {
		failures, err := f.local.Flush(ctx, flush)
		answered(own, failures, err)
	}
	wg.Wait()
	return worst(errs)
}
