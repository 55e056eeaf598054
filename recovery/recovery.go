// Package recovery keeps this node's copies up to date.
//
// After a change of the membership a node may have stale copies, miss some, and have
// others that now belong elsewhere. The Recoverer verifies a copy against all members when
// a request needs it. A background pass verifies the rest, and then declares the node
// complete for the epoch. When the cluster is healed, the node purges its surplus copies.
//
// Package copies has the rules that say which copies are up to date. This package asks the
// other members, moves the data, and records the results there.
//
// A copy never counts as up to date merely because it exists. If an absent node may have a
// newer copy, requests wait and get no older data.
package recovery

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"sheepdog/sheep"
	"sheepdog/sheep/base/placement"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/replica"
	"sheepdog/sheep/replica/copies"
	"sheepdog/sheep/rpc/peer"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/store"
	"sheepdog/sheep/store/versions"
)

// Peers asks other members, in the peer role.
type Peers interface {
	Stat(ctx context.Context, to peer.Peer, e sheep.Epoch, ids []sheep.ObjectID) ([]proto.CopyState, error)
	Summaries(ctx context.Context, to peer.Peer, e sheep.Epoch, ids []sheep.ObjectID) ([]proto.CopyState, error)
	List(ctx context.Context, to peer.Peer, e sheep.Epoch, from sheep.ObjectID, limit int) ([]sheep.ObjectID, error)
	Intents(ctx context.Context, to peer.Peer, e sheep.Epoch) ([]sheep.ObjectID, error)
	ReadAny(ctx context.Context, to peer.Peer, ref sheep.Ref, p []byte, off uint32) error
	Digest(ctx context.Context, to peer.Peer, e sheep.Epoch, id sheep.ObjectID) ([20]byte, error)
	Blocks(ctx context.Context, to peer.Peer, ref sheep.Ref, q proto.BlockQuery) (proto.BlockDigests, error)
	EpochNodes(ctx context.Context, to peer.Peer, e sheep.Epoch) ([]sheep.Node, time.Time, error)

	// Align calls Recoverer.Align on another node.
	Align(ctx context.Context, to peer.Peer, ref sheep.Ref) error

	// Recall calls replica.Replica.Recall on another node.
	Recall(ctx context.Context, to peer.Peer, e sheep.Epoch, id sheep.ObjectID) error
}

// Cluster is what recovery needs of the membership.
type Cluster interface {
	Ref(id sheep.ObjectID) (ref sheep.Ref, known bool)
	VDIs() []sheep.VDI
	Owner(id sheep.VDIID) (cluster.Ownership, bool)
	UnknownVDICopies() (copies int) // fewest copies of a VDI that VDIs omits; 0 if it omits none
	MarkComplete(ctx context.Context, e sheep.Epoch) error
	ForgetVDI(ctx context.Context, id sheep.VDIID, e sheep.Epoch) error
	ReportLoss(ctx context.Context, id sheep.VDIID) error
}

// A Config tunes a Recoverer. Its zero value works.
type Config struct {
	Failed func(error) // called when the store cannot take objects; may be nil
	Log    *slog.Logger
}

// A Recoverer verifies and repairs the copies of one node.
type Recoverer struct {
	*copies.Tracker // shared with the replica

	self    netip.AddrPort
	id      sheep.StoreID // identifies this node in past epochs, whatever its address was
	store   *store.Store
	replica *replica.Replica
	peers   Peers
	cluster Cluster
	strips  Strips
	failed  func(error)
	log     *slog.Logger

	budget      budget
	progress    progress
	waiting     waitList
	todo        todo
	told        plannedRefs
	aligning    *semaphore.Weighted // what is left of maxAligning
	gathering   *semaphore.Weighted // of one; held while the intent logs are read
	resyncQueue *queue              // objects with dirty ranges

	past  sheep.Epoch // guarded by the Tracker's lock; the newest epoch of earlier incarnations
	first sheep.Epoch // guarded by the Tracker's lock; this incarnation's first epoch as a member, or 0

	intactIn sheep.Epoch // guarded by the Tracker's lock; see cluster.Member.IntactIn

	// mu guards the fields below. The Tracker's lock comes before it.
	mu    sync.Mutex
	view  *cluster.View                   // nil before the first; changes under both locks
	away  map[sheep.StoreID]absenceClock  // the absent nodes of view
	rings map[sheep.Epoch]*placement.Ring // cached placements of past epochs
}

// New returns the Recoverer of the node self, whose store is st. All copies start
// unverified. The caller passes every view to Install, and calls Run.
func New(self sheep.Node, st *store.Store, rep *replica.Replica, peers Peers, c Cluster, cfg Config) *Recoverer {
	if cfg.Failed == nil {
		cfg.Failed = func(error) {}
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	r := &Recoverer{
		self: self.Addr, id: self.ID(), store: st, replica: rep, peers: peers, cluster: c, failed: cfg.Failed, log: cfg.Log,
		past:        st.LatestEpoch(),
		aligning:    semaphore.NewWeighted(maxAligning),
		gathering:   semaphore.NewWeighted(1),
		resyncQueue: newQueue(),
		told:        plannedRefs{policies: make(map[sheep.VDIID]sheep.Policy)},
		rings:       make(map[sheep.Epoch]*placement.Ring),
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

// Install applies a new view. The node calls it before the replica installs the view's
// epoch, so no request of that epoch meets the old states. It waits for no other node.
func (r *Recoverer) Install(v *cluster.View) {
	r.NewView(v.Epoch, func() (memberLeft bool) {
		r.mu.Lock()
		defer r.mu.Unlock()
		old := r.view
		r.view = v
		r.timeAbsences(old, v)
		if r.first == 0 && v.Self >= 0 && v.Joined && v.Status == cluster.OK {
			r.first = max(v.Epoch, r.past+1)
			self, _ := v.Member(r.replica.Incarnation())
			r.intactIn = self.IntactIn
		}
		return old != nil && anyLeft(old, v)
	})
}

// Reset forgets all copies and epochs after a format. The empty store is complete for no
// epoch, because other nodes may already have objects that it should hold.
func (r *Recoverer) Reset() {
	r.Clear()
	r.With(func(*copies.Table) { r.past, r.first, r.intactIn = 0, 0, 0 })
	r.mu.Lock()
	defer r.mu.Unlock()
	clear(r.rings)
	r.waiting.clear()
}

// State describes this node's copy of the object.
//
// It must read the table before the store. A fetch in between then makes the answer too
// cautious. In the other order it could report an up-to-date absence, and other nodes
// would remove their copies.
func (r *Recoverer) State(id sheep.ObjectID) replica.State {
	s := replica.State{ID: id, InIntentLog: r.store.InIntentLog(id)}
	var missing, healed, forced, idle sheep.Epoch
	var record copies.Record
	var level cluster.Level
	r.With(func(t *copies.Table) {
		if record = r.describe(t, &s); r.view != nil {
			healed, level = r.view.HealedEpoch, r.view.Level
			if r.first > r.view.ForcedEpoch {
				forced = r.view.ForcedEpoch
			}
			if !record.Bad && !record.Stale {
				missing = r.heldAllIn(t, id)
			}
			if !t.Found(id) {
				idle = r.past + 1
			}
		}
	})
	info, err := r.store.Stat(id)
	s.Exists, s.Written = !errors.Is(err, sheep.ErrNoObject), info.WriteEpoch
	if s.Exists {
		s = distrust(s, r.store.Inherited(), forced)
	} else {
		s.Written = max(missing, r.store.Removed(id))
		s.Removed = s.Written != 0
		if !s.Removed && r.Record(id).Revoked {
			s.Member = 0 // a node that has lost its copy is no witness
		}
	}
	short := err == nil && info.Size < r.ref(id, 0).StoredSize()
	s.Bad = s.Exists && (err != nil || short || r.Record(id).Bad || r.store.Bad(id))
	s.UpToDate = s.UpToDate && !s.Bad
	s.Flushed = s.Exists && flushed(r.replica, s, record, healed)
	s.Dense = s.Exists && !s.Bad && r.store.Dense(id)
	s.UpToDateIn = max(s.UpToDateIn, s.Written)
	if level >= cluster.LevelVersions { // all holders must break a tie alike
		s.Skipped, s.Version = r.store.SkippedAfter(s.UpToDateIn), lastChange(r.store, s).Version
		if s.Skipped == 0 && idle > s.UpToDateIn {
			s.Skipped = idle
		}
	}
	return s
}

// lastChange returns the store's entry for the last change of a copy, or the zero Entry if that
// does not explain the state s. A store that was set back or given up proves nothing with it.
func lastChange(st *store.Store, s replica.State) versions.Entry {
	e := st.Version(s.ID)
	_, forced := st.Healed()
	if e.Epoch <= st.Inherited() || e.Removed == s.Exists || e.Removed && (e.Epoch != s.Written || e.Epoch < forced) {
		return versions.Entry{}
	}
	return e
}

// describe adds what the table knows of a copy to s. The caller holds the Tracker's lock.
func (r *Recoverer) describe(t *copies.Table, s *replica.State) copies.Record {
	record := t.Record(s.ID)
	s.InIntentLog = s.InIntentLog || record.MayDiffer
	if !record.Stale {
		s.Member = r.first
	}
	if r.view != nil {
		s.UpToDate, s.UpToDateIn = t.State(s.ID) == copies.UpToDate, t.AsOf(s.ID)
	}
	return record
}

// distrust corrects the state of a copy whose write epoch may hide other content. Recovery then
// compares the copy by content.
//
// A copy that was set back may lack writes of its own write epoch, which is at most inherited. It
// yields to every other copy. A store that has missed the epoch forced may have gone on alone.
func distrust(s replica.State, inherited, forced sheep.Epoch) replica.State {
	if inherited > 0 && s.UpToDateIn == 0 && s.Written <= inherited {
		s.Written, s.InIntentLog = 0, true
	}
	s.InIntentLog = s.InIntentLog || max(s.UpToDateIn, s.Written) < forced
	return s
}

// heldAllIn returns the last healed epoch if this node was complete for it and was a
// holder of id then; otherwise 0. If the node has no copy, the object did not exist at the
// end of that epoch. A later forced recovery voids this proof, because the remaining
// copies may be the only ones. The caller holds the Tracker's lock.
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

// peerOf returns how to reach the member of view that is node n.
func peerOf(view *cluster.View, n sheep.Node) peer.Peer {
	m, _ := view.MemberAt(n)
	return peer.Peer{Node: n, Incarnation: m.Incarnation}
}
