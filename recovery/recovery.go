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
	"sync/atomic"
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
	View() *cluster.View
	Changed() <-chan struct{}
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

	locks sheep.ObjectMutex // one per object being verified or replaced

	// upToDateIn is the epoch for which every copy is up to date, or 0: what the
	// hot path reads instead of the fields below.
	upToDateIn atomic.Uint32

	// deferred lists the objects whose re-replication waits for absent nodes; all others are
	// up to date. It may be nil. Every request reads it without mu.
	deferred atomic.Pointer[deferredSet]

	budget      budget
	progress    progress
	waiting     waitList
	todo        todo
	resyncQueue *queue      // objects with dirty ranges
	told        waitNote    // Run's own
	declared    sheep.Epoch // the store and the cluster know that this node is complete for it; Run's own
	purged      sheep.Epoch // surplus copies of this epoch are gone; Run's own

	mu      sync.Mutex
	view    *cluster.View // guarded by mu; nil before the first
	table   *copies.Table
	past    sheep.Epoch                     // the newest epoch of lives before this one
	first   sheep.Epoch                     // that this life has been a member in; 0 before
	away    map[sheep.StoreID]sighting      // the absent nodes of view
	rings   map[sheep.Epoch]*placement.Ring // of the epochs looked at
	members map[sheep.Epoch][]sheep.Node    // of the same epochs
	changed chan struct{}                   // closed and replaced when any of the above changes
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
		changed:     make(chan struct{}),
	}
	r.table = copies.NewTable(r.holderLocked, st.Complete(), st.Intents())
	return r
}

// Install takes note of a new view. It must be called before the replica
// installs the view's epoch, and does not wait.
func (r *Recoverer) Install(v *cluster.View) {
	r.mu.Lock()
	defer r.mu.Unlock()
	old := r.view
	r.view = v
	r.sight(old, v)
	if r.first == 0 && v.Self >= 0 && v.Joined && v.Status == cluster.OK {
		r.first = max(v.Epoch, r.past+1)
	}
	if old != nil && old.Epoch != v.Epoch {
		r.leaveFastPath()
	}
	r.table.NewEpoch(v.Epoch, old != nil && old.Epoch != v.Epoch && anyLeft(old, v))
	r.wake()
}

// Reset forgets everything: the store has just been formatted. That it is empty does not
// tell what it should hold, so it is complete for no epoch.
func (r *Recoverer) Reset() {
	r.mu.Lock()
	defer r.mu.Unlock()
	clear(r.rings)
	clear(r.members)
	r.table = copies.NewTable(r.holderLocked, 0, nil)
	r.past, r.first = 0, 0
	r.leaveFastPath()
	r.waiting.clear()
	r.wake()
}

// AllUpToDate reports whether every copy of this node is current in epoch e.
func (r *Recoverer) AllUpToDate(e sheep.Epoch) bool {
	return e != 0 && r.upToDateIn.Load() == uint32(e)
}

// UpToDate reports whether this node's copy of the object is current.
func (r *Recoverer) UpToDate(ref sheep.Ref) bool {
	if r.AllUpToDate(ref.Epoch) || r.upToDateUnlessDeferred(ref) {
		return true
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.upToDateLocked(ref.ID)
}

// OwnIntents returns the unverified objects of vdi that this node has written lately.
func (r *Recoverer) OwnIntents(vdi sheep.VDIID) []sheep.ObjectID {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.table.OwnIntents(vdi)
}

// State says what this node's copy of the object is worth.
//
// First it looks what is known of the copy, then at the copy. If that is fetched or
// written in between, the answer says too little of it. The other way round it could
// say too much: that it is certain that there is none, and others would remove theirs.
func (r *Recoverer) State(id sheep.ObjectID) replica.State {
	s := replica.State{ID: id, InIntentLog: r.store.InIntentLog(id)}
	r.mu.Lock()
	record := r.table.Record(id)
	s.InIntentLog = s.InIntentLog || record.MayDiffer
	if !record.Stale {
		s.Member = r.first
	}
	var missing sheep.Epoch
	if r.view != nil {
		s.UpToDate, s.Current = r.upToDateLocked(id), r.table.AsOf(id)
		if !record.Bad && !record.Stale {
			missing = r.allUntilLocked(id)
		}
	}
	r.mu.Unlock()
	info, err := r.store.Stat(id)
	s.Exists, s.Written = !errors.Is(err, sheep.ErrNoObject), info.WriteEpoch
	if !s.Exists {
		s.Written = max(missing, r.store.Removed(id))
		s.Removed = s.Written != 0
	}
	short := err == nil && info.Size < r.ref(id, 0).StoredSize()
	r.mu.Lock()
	s.Bad = s.Exists && (err != nil || short || r.table.Record(id).Bad || r.store.Bad(id))
	r.mu.Unlock()
	s.UpToDate = s.UpToDate && !s.Bad
	s.Current = max(s.Current, s.Written)
	return s
}

// allUntilLocked returns the last epoch for which the whole cluster was healed, if this
// node had every object then that it was to hold, and id was to be one of them; otherwise
// 0. Then an object that this node does not have was removed by the end of that epoch, or
// was made after it. Since a forced recovery that is no proof any more: the copies that are
// left may be all that there is, whatever they missed. The caller holds r.mu.
func (r *Recoverer) allUntilLocked(id sheep.ObjectID) sheep.Epoch {
	healed := r.view.HealedEpoch
	if healed == 0 || healed < r.view.ForcedEpoch || r.table.Recorded() < healed || !r.holderLocked(id, healed) {
		return 0
	}
	return healed
}

// Replace runs fn, which replaces or removes the whole object.
func (r *Recoverer) Replace(ref sheep.Ref, fn func() error) error {
	if r.AllUpToDate(ref.Epoch) {
		return fn()
	}
	defer r.locks.Lock(ref.ID)()
	if err := fn(); err != nil {
		return err
	}
	r.mu.Lock()
	r.table.SetAnswered(ref.ID, true) // and not up to date if a member has just left
	r.mu.Unlock()
	r.markVerified(ref.ID, ref.Epoch)
	return nil
}

// markVerified records that the copy of id is current in epoch e.
func (r *Recoverer) markVerified(id sheep.ObjectID, e sheep.Epoch) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.table.MarkVerified(id, e) {
		return
	}
	r.waiting.note(id, nil)
	if r.table.AllUpToDate() {
		r.upToDateIn.Store(uint32(e))
	}
}

func (r *Recoverer) upToDateLocked(id sheep.ObjectID) bool {
	return r.table.State(id) == copies.UpToDate
}

func (r *Recoverer) policy(id sheep.ObjectID) sheep.Policy { return r.ref(id, 0).Policy }

// leaveFastPath makes every request consult the table. The caller holds r.mu.
func (r *Recoverer) leaveFastPath() {
	r.upToDateIn.Store(0)
	r.deferred.Store(nil)
}

// wake tells whoever waits that something changed. The caller holds r.mu.
func (r *Recoverer) wake() {
	close(r.changed)
	r.changed = make(chan struct{})
}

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
