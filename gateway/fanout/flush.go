package fanout

import (
	"context"
	"errors"
	"slices"
	"sync"

	"sheepdog/sheep"
	"sheepdog/sheep/base/inflight"
)

// Flush makes the deferred writes to vdi durable. It covers all writes that were answered
// before the call, also if other flushes run.
//
// A node that has crashed may have lost the deferred writes that it answered. A write
// survives if enough of its holders are still the same incarnation, and no copy of the VDI has
// failed there: one for copies, the number of data strips for an erasure code. Otherwise Flush returns a
// *sheep.LostWritesError. It keeps doing so until the caller passes that error to
// sheep.Acked.
func (f *Fanout) Flush(ctx context.Context, vdi sheep.VDIID) error {
	due := f.deferred.begin(vdi)
	err := f.retry(ctx, "flush", sheep.Ref{ID: sheep.InodeObject(vdi)}, func(v *nodes) error {
		return f.flushOnce(ctx, v, vdi, due)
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

// flushOnce makes one try in the view v.
//
// An owner knows all unflushed writes once it has flushed under its present generation, and for as
// long as its lease says that no other gateway can write. It then asks only the nodes that these
// writes concern, and during recovery it names their objects. Any other flush asks all stores,
// because only they know the writes of a former owner. tests/model/flush.pml checks that.
func (f *Fanout) flushOnce(ctx context.Context, v *nodes, vdi sheep.VDIID, due unflushed) error {
	req, owner := sheep.Flush{VDI: vdi, Epoch: v.Epoch}, f.local.Generation(vdi)
	knowsAll := owner != 0 && due.flushedUnder == owner
	var targets []target
	if knowsAll && f.cluster.Lease() == nil {
		targets = due.concerned(v)
	} else {
		targets = v.stores()
	}
	if knowsAll && !v.complete {
		req.Scope = due.scope(vdi)
	}
	if owner != 0 && due.generation == owner {
		req.Generation = owner
		f.deferred.nameRounds(&req, v, targets)
	}
	if err := f.sendFlush(ctx, v, req, targets); err != nil {
		return err
	}
	if err := f.deferred.check(due, v, vdi); err != nil {
		return err
	}
	if !knowsAll && f.deferred.hasFailures(vdi) { // recovery may just have logged that writes of a former owner are lost
		if err := f.cluster.Sync(ctx); err != nil {
			return err
		}
	}
	if req.Generation != 0 {
		f.deferred.advance(vdi, v, targets, due.ended)
	}
	return nil
}

// Announce returns when every storage node knows generation g of vdi. From then on they refuse
// the reads of gateways that are behind the cluster log. A write tells its holders by itself,
// so only an owner that holds writes back needs Announce. A node that joins later has the log.
func (f *Fanout) Announce(ctx context.Context, vdi sheep.VDIID, g sheep.Generation) error {
	inode := sheep.InodeObject(vdi)
	return f.retry(ctx, "flush", sheep.Ref{ID: inode}, func(v *nodes) error {
		return f.sendFlush(ctx, v, sheep.Flush{VDI: vdi, Epoch: v.Epoch, Generation: g, Scope: []sheep.ObjectID{inode}}, v.stores())
	})
}

// A target is a node that a flush asks.
type target struct {
	node  int // in the view
	round uint32
}

// stores returns every storage node, and this one.
func (v *nodes) stores() []target {
	return v.targets(func(i int) bool { return v.Stores(v.Nodes[i]) || i == v.Self })
}

func (v *nodes) targets(want func(node int) bool) (targets []target) {
	for i := range v.Nodes {
		if want(i) {
			targets = append(targets, target{node: i})
		}
	}
	return targets
}

// concerned returns the nodes that have answered one of the writes, and the holders of their
// objects. The former sync. The latter may have restarted or missed a write, and verify their copies.
func (u *unflushed) concerned(v *nodes) []target {
	holds := make([]bool, len(v.Nodes))
	var placed holders
	for _, o := range u.objects {
		for _, i := range v.Ring.AppendPlace(placed.index[:0], o.id, o.policy) {
			holds[i] = true
		}
	}
	answered := make(map[sheep.Incarnation]bool)
	for _, set := range u.sets {
		for inc := range set.holders() {
			answered[inc] = true
		}
	}
	return v.targets(func(i int) bool { return holds[i] || answered[v.peers[i].Incarnation] })
}

// scope returns the objects of the writes. It adds the inode, so that the scope is never empty.
func (u *unflushed) scope(vdi sheep.VDIID) []sheep.ObjectID {
	ids := make([]sheep.ObjectID, 0, len(u.objects)+1)
	for _, o := range u.objects {
		ids = append(ids, o.id)
	}
	return append(ids, sheep.InodeObject(vdi))
}

// sendFlush asks the targets at once, and waits for their answers.
func (f *Fanout) sendFlush(ctx context.Context, v *nodes, flush sheep.Flush, targets []target) error {
	asked, errs := make([]int, len(targets)), make([]error, len(targets))
	for k, t := range targets {
		asked[k] = t.node
	}
	req := inflight.Of(ctx)
	round := req.Asks(v.Epoch, v.Nodes, asked, v.Self)
	ask := func(k int) {
		flush, to := flush, v.peers[asked[k]]
		flush.Round = targets[k].round
		var failures uint64
		if asked[k] == v.Self {
			failures, errs[k] = f.local.Flush(ctx, flush)
		} else {
			failures, errs[k] = f.peers.Flush(ctx, to, flush)
		}
		f.deferred.noteFailures(flush.VDI, to.Incarnation, failures)
		req.Answered(round, k)
	}
	var wg sync.WaitGroup
	for k, i := range asked {
		if i != v.Self {
			wg.Go(func() { ask(k) })
		}
	}
	if own := slices.Index(asked, v.Self); own >= 0 {
		ask(own)
	}
	wg.Wait()
	return worst(errs)
}
