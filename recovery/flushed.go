package recovery

import (
	"context"
	"errors"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/replica"
	"sheepdog/sheep/replica/copies"
	"sheepdog/sheep/rpc/proto"
)

// A flush owes nothing to the writes that an earlier flush has covered. The intent log names
// thousands of such objects. They stay unverified until a request or the pass meets them, but
// no flush waits for them.
//
// A node that has kept running knows them from the owner's flushes. A node that has restarted
// asks the other holders.

// Unflushed implements replica.Verifier. A holder that does not answer proves nothing.
func (r *Recoverer) Unflushed(ctx context.Context, e sheep.Epoch, ids []sheep.ObjectID) []sheep.ObjectID {
	view, _ := r.current()
	if view == nil || view.Epoch != e {
		return ids
	}
	asOf := make(map[sheep.ObjectID]sheep.Epoch) // of the good copies that another holder may clear
	ids = slices.DeleteFunc(ids, func(id sheep.ObjectID) bool {
		switch ref := r.ref(id, e); {
		case r.UpToDate(ref):
			return true
		case ref.Policy.Erasure(): // the primary compares versions, not contents
			return false
		}
		mine := r.State(id)
		if mine.Exists && !mine.Bad && !mine.Flushed {
			asOf[id] = mine.UpToDateIn
		}
		return mine.Flushed && !mine.Bad
	})
	cleared := r.flushedElsewhere(ctx, view, asOf)
	return slices.DeleteFunc(ids, func(id sheep.ObjectID) bool { return cleared[id] })
}

// flushedElsewhere returns the objects of asOf that another holder knows to be flushed. That
// holder's copy must have been up to date as long as this node's, or it has missed writes.
func (r *Recoverer) flushedElsewhere(ctx context.Context, view *cluster.View, asOf map[sheep.ObjectID]sheep.Epoch) map[sheep.ObjectID]bool {
	held := make([][]sheep.ObjectID, len(view.Nodes))
	for id := range asOf {
		for _, i := range view.Ring.Place(id, r.policy(id)) {
			if i != view.Self {
				held[i] = append(held[i], id)
			}
		}
	}
	flushed := make(map[sheep.ObjectID]bool)
	for i, ids := range held {
		ids = slices.DeleteFunc(ids, func(id sheep.ObjectID) bool { return flushed[id] })
		for some := range slices.Chunk(ids, proto.MaxPeerStat) {
			states, err := r.peers.Stat(ctx, peerOf(view, view.Nodes[i]), view.Epoch, some)
			if err != nil {
				break
			}
			for k, s := range states {
				flushed[some[k]] = stateOf(s).Flushed && !stateOf(s).Bad && s.UpToDateEpoch >= asOf[some[k]]
			}
		}
	}
	return flushed
}

// flushed reports whether no write to a copy can wait for a client's flush. A good copy outside
// the intent log may have been fetched with such a write, unless the cluster has healed since.
func flushed(rep *replica.Replica, s replica.State, record copies.Record, healed sheep.Epoch) bool {
	if !s.Bad && (record.Stale || record.Answered) {
		return false
	}
	if logged, unflushed := rep.Unflushed(s.ID); logged || s.Bad {
		return !unflushed
	}
	return !record.OwnIntent && s.Written <= healed
}

// losesWrites reports whether the choice of source may undo deferred writes of which the log suspects
// nothing. The log counts a node that has kept running as a survivor, although its copy is bad.
func losesWrites(view *cluster.View, source candidate, copies []candidate) bool {
	return !source.UpToDate && source.restarted() && slices.ContainsFunc(copies, func(c candidate) bool {
		return c.Bad && !c.Flushed && !c.restarted() && view.CrashedSince(c.UpToDateIn)
	})
}

// ReportLoss makes the next flush of its volume fail, because deferred writes to id may be lost. It
// must come before the object serves again. Metadata has no deferred writes.
func (r *Recoverer) ReportLoss(ctx context.Context, id sheep.ObjectID) error {
	if id.Metadata() {
		return nil
	}
	if err := r.cluster.ReportLoss(ctx, id.VDI()); !errors.Is(err, sheep.ErrNoVDI) {
		return err
	}
	return nil
}
