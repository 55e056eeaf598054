// Package recovery keeps this node's copies current.
//
// After every change of the membership a node may hold copies that missed
// writes, lack copies that now belong to it, and hold some that no longer do.
// A Recoverer knows which copies are up to date, verifies the others against
// the copies of all members when a request needs them, works through the rest
// in the background, and says when this node is complete for the epoch.
//
// Package copies has the rules that say which copies are up to date. This package asks
// the other members, moves the data, and records the results in that table.
//
// What the package promises: a copy never becomes up to date by existing, only by
// being equal to the truth; and where an absent node may hold something newer,
// requests wait and nothing older is served.
package recovery

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"sync"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/client"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/copies"
	"sheepdog/sheep/placement"
	"sheepdog/sheep/proto"
	"sheepdog/sheep/replica"
	"sheepdog/sheep/store"
)

// Peers asks other members, in the peer role.
type Peers interface {
	Stat(ctx context.Context, to client.Peer, e sheep.Epoch, ids []sheep.ObjectID) ([]proto.CopyState, error)
	List(ctx context.Context, to client.Peer, e sheep.Epoch, from sheep.ObjectID, limit int) ([]sheep.ObjectID, error)
	Intents(ctx context.Context, to client.Peer, e sheep.Epoch) ([]sheep.ObjectID, error)
	ReadAny(ctx context.Context, to client.Peer, ref sheep.Ref, p []byte, off uint32) error
	Digest(ctx context.Context, to client.Peer, e sheep.Epoch, id sheep.ObjectID) ([20]byte, error)
	EpochNodes(ctx context.Context, to client.Peer, e sheep.Epoch) ([]sheep.Node, time.Time, error)

	// Recall has another node call replica.Recall.
	Recall(ctx context.Context, to client.Peer, e sheep.Epoch, id sheep.ObjectID) error
}

// Cluster is what recovery needs of the membership.
type Cluster interface {
	Ref(id sheep.ObjectID) (ref sheep.Ref, known bool)
	VDIs() []sheep.VDI
	UnknownVDICopies() (copies int) // of VDIs that are not among these; 0 if there are none
	MarkComplete(ctx context.Context, e sheep.Epoch) error
	ForgetVDI(ctx context.Context, id sheep.VDIID, e sheep.Epoch) error
}

// A Config tunes a Recoverer. Its zero value works.
type Config struct {
	Workers int         // objects verified at once in the background; 0 means 4
	Failed  func(error) // called when the store cannot take objects; may be nil
	Log     *slog.Logger
}

// A Recoverer judges and mends the copies of one node.
type Recoverer struct {
	*copies.Tracker // shared with the replica

	self    netip.AddrPort
	id      sheep.StoreID // in epochs in which it may have had another address
	store   *store.Store
	replica *replica.Replica
	peers   Peers
	cluster Cluster
	strips  Strips
	workers int
	failed  func(error)
	log     *slog.Logger

	budget      budget
	progress    progress
	waiting     waitList
	todo        todo
	resyncQueue *queue      // objects with dirty ranges
	told        waitNote    // Run's own
	declared    sheep.Epoch // the store and the cluster know that this node is complete for it; Run's own
	purged      sheep.Epoch // surplus copies of this epoch are gone; Run's own

	past  sheep.Epoch // guarded by the Tracker's lock; the newest epoch of earlier incarnations
	first sheep.Epoch // guarded by the Tracker's lock; this incarnation's first epoch as a member, or 0

	// mu guards the fields below. The Tracker's lock comes before it.
	mu      sync.Mutex
	view    *cluster.View                   // nil before the first; changes under both locks
	away    map[sheep.StoreID]sighting      // the absent nodes of view
	rings   map[sheep.Epoch]*placement.Ring // of the epochs looked at
	members map[sheep.Epoch][]sheep.Node    // of the same epochs
}

// New returns the judge of the copies that st has, which is the store of self. Run must be running for Verify to
// make progress.
func New(self sheep.Node, st *store.Store, rep *replica.Replica, peers Peers, c Cluster, cfg Config) *Recoverer {
	if cfg.Workers == 0 {
		cfg.Workers = 4
	}
	if cfg.Failed == nil {
		cfg.Failed = func(error) {}
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	r := &Recoverer{
		self: self.Addr, id: self.ID(), store: st, replica: rep, peers: peers, cluster: c, workers: cfg.Workers, failed: cfg.Failed, log: cfg.Log,
		past:        st.LatestEpoch(),
		resyncQueue: newQueue(),
		rings:       make(map[sheep.Epoch]*placement.Ring),
		members:     make(map[sheep.Epoch][]sheep.Node),
	}
	r.Tracker = copies.NewTracker(copies.Hooks{
		Holds:    r.holder,
		Dirty:    r.resyncQueue.add,
		Verified: func(id sheep.ObjectID) { r.waiting.note(id, nil) },
		Bad: func(id sheep.ObjectID) {
			r.log.Error("a copy is missing, or cannot be read or written, and will be fetched from another node", "oid", id)
		},
	}, st.Complete(), st.Intents())
	return r
}

// Install takes note of a new view. It must be called before the replica
// installs the view's epoch, and does not wait.
func (r *Recoverer) Install(v *cluster.View) {
	r.NewView(v.Epoch, func() (memberLeft bool) {
		r.mu.Lock()
		defer r.mu.Unlock()
		old := r.view
		r.view = v
		r.sight(old, v)
		if r.first == 0 && v.Self >= 0 && v.Joined && v.Status == cluster.OK {
			r.first = max(v.Epoch, r.past+1)
		}
		return old != nil && anyLeft(old, v)
	})
}

// Reset forgets everything: the store has just been formatted. That it is empty does not
// tell what it should hold, so it is complete for no epoch.
func (r *Recoverer) Reset() {
	r.Clear()
	r.With(func(*copies.Table) { r.past, r.first = 0, 0 })
	r.mu.Lock()
	defer r.mu.Unlock()
	clear(r.rings)
	clear(r.members)
	r.waiting.clear()
}

// State says what this node's copy of the object is worth.
//
// First it looks what is known of the copy, then at the copy. If that is fetched or
// written in between, the answer says too little of it. The other way round it could
// say too much: that it is certain that there is none, and others would remove theirs.
func (r *Recoverer) State(id sheep.ObjectID) replica.State {
	s := replica.State{ID: id, InIntentLog: r.store.InIntentLog(id)}
	var missing sheep.Epoch
	r.With(func(t *copies.Table) {
		record := t.Record(id)
		s.InIntentLog = s.InIntentLog || record.MayDiffer
		if !record.Stale {
			s.Member = r.first
		}
		if r.view != nil {
			s.UpToDate, s.Current = t.State(id) == copies.UpToDate, t.AsOf(id)
			if !record.Bad && !record.Stale {
				missing = r.heldAllIn(t, id)
			}
		}
	})
	info, err := r.store.Stat(id)
	s.Exists, s.Written = !errors.Is(err, sheep.ErrNoObject), info.WriteEpoch
	if !s.Exists {
		s.Written = max(missing, r.store.Removed(id))
		s.Removed = s.Written != 0
	}
	short := err == nil && info.Size < r.ref(id, 0).StoredSize()
	s.Bad = s.Exists && (err != nil || short || r.Record(id).Bad || r.store.Bad(id))
	s.UpToDate = s.UpToDate && !s.Bad
	s.Current = max(s.Current, s.Written)
	return s
}

// allUntilLocked returns the last epoch for which the whole cluster was healed, if this
// node had every object then that it was to hold, and id was to be one of them; otherwise
// 0. Then an object that this node does not have was removed by the end of that epoch, or
// was made after it. Since a forced recovery that is no proof any more: the copies that are
// left may be all that there is, whatever they missed. The caller holds r.mu.
func (r *Recoverer) heldAllIn(t *copies.Table, id sheep.ObjectID) sheep.Epoch {
	healed := r.view.HealedEpoch
	if healed == 0 || healed < r.view.ForcedEpoch || t.Recorded() < healed || !r.holder(id, healed) {
		return 0
	}
	return healed
}

func (r *Recoverer) policy(id sheep.ObjectID) sheep.Policy { return r.ref(id, 0).Policy }

// anyLeft reports whether a member of old is not in v.
func anyLeft(old, v *cluster.View) bool {
	for _, m := range old.Members {
		if _, ok := v.Member(m.Incarnation); !ok {
			return true
		}
	}
	return false
}

// peer returns how to reach the member of view that is node n.
func peer(view *cluster.View, n sheep.Node) client.Peer {
	m, _ := view.MemberAt(n)
	return client.Peer{Node: n, Incarnation: m.Incarnation}
}
