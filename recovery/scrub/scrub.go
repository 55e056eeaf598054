package scrub

import (
	"context"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/rpc/peer"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
)

// A Node is the parts of the node that a Scrubber works for. All are required.
type Node struct {
	Store    Store
	Recovery Recovery

	// CopyOf reads the node's copy of the object, and returns its state and digest.
	CopyOf func(ctx context.Context, id sheep.ObjectID) (proto.CopyReport, error)

	// CheckStrips verifies and repairs an erasure-coded object. strips.Service has the contract.
	CheckStrips func(ctx context.Context, id sheep.ObjectID) (proto.StripMap, error)

	// Mapped returns the data objects in the map of an inode.
	Mapped func(ctx context.Context, inode sheep.ObjectID) ([]sheep.ObjectID, error)

	// Background runs a step of background work, giving way to clients.
	Background func(ctx context.Context, fn func() error) error
}

// Store lists the node's objects, and keeps the Scrubber's state over restarts.
type Store interface {
	// IDs returns the stored objects in ascending order, starting at from.
	IDs(from sheep.ObjectID) ([]sheep.ObjectID, error)

	// ScrubState returns the bytes of the last SetScrubState, or nil.
	ScrubState() ([]byte, error)
	SetScrubState(b []byte) error
}

// Recovery knows the states of the node's copies, and replaces wrong ones.
type Recovery interface {
	AllUpToDate(e sheep.Epoch) bool
	Repair(ctx context.Context, id sheep.ObjectID, from netip.AddrPort) error
}

// Peers asks other members.
type Peers interface {
	Copy(ctx context.Context, to peer.Peer, id sheep.ObjectID) (proto.CopyReport, error)
	Missing(ctx context.Context, to peer.Peer, ids []sheep.ObjectID) ([]sheep.ObjectID, error)
	Repair(ctx context.Context, to peer.Peer, id sheep.ObjectID, from netip.AddrPort) error
}

// Cluster is what a Scrubber needs of the membership.
type Cluster interface {
	View() *cluster.View
	Changed() <-chan struct{}
	Ref(id sheep.ObjectID) (ref sheep.Ref, known bool)
}

// The periods of the work that no event triggers.
const (
	pollEvery = time.Second      // has recovery ended, have the hours begun?
	saveEvery = 15 * time.Second // a restart repeats at most so much of a pass
)

// A Scrubber compares the copies of objects for one node.
type Scrubber struct {
	node    Node
	peers   Peers
	cluster Cluster
	cfg     Config
	log     *slog.Logger

	saved     time.Time   // Run's own; the last save of the state
	rechecked time.Time   // Run's own; the last recheck of a listed object
	forced    sheep.Epoch // the last forced recovery whose losses are listed; Run's own

	mu    sync.Mutex
	state state // guarded by mu
	held  bool  // guarded by mu; a pass waits
}

// New returns the scrubber of node n. Nothing happens until Run.
func New(n Node, peers Peers, c Cluster, cfg Config, log *slog.Logger) *Scrubber {
	return &Scrubber{node: n, peers: peers, cluster: c, cfg: cfg, log: log}
}

// Report returns what was found so far.
func (s *Scrubber) Report() report.Scrub {
	s.mu.Lock()
	defer s.mu.Unlock()
	left := s.state.left[:min(len(s.state.left), report.MaxScrubLeft)]
	r := report.Scrub{On: s.cfg.Every > 0, Last: s.state.last, Now: s.state.now, Left: slices.Clone(left)}
	switch {
	case s.state.running():
		r.Running, r.Held = true, s.held
	case s.cfg.Every > 0 && s.state.since > 0:
		r.Next = uint64(s.due().Unix())
	}
	return r
}

// due returns when the next pass begins. The caller holds mu.
func (s *Scrubber) due() time.Time {
	from := max(s.state.since, s.state.last.Ended)
	return time.Unix(int64(from), 0).Add(s.cfg.Every)
}

// Run makes one pass after the other until ctx ends.
func (s *Scrubber) Run(ctx context.Context) error {
	if s.cfg.Every == 0 {
		return nil
	}
	for {
		view, err := s.quiet(ctx)
		if err != nil {
			return nil
		}
		if !s.began(view) {
			s.checkForced(ctx, view)
			s.recheckListed(ctx, view)
			if !s.sleep(ctx, pollEvery) {
				return nil
			}
			continue
		}
		if err := s.pass(ctx); err != nil {
			return nil // ctx has ended
		}
	}
}

// quiet waits until the cluster is healed and the scrub's hours have begun.
func (s *Scrubber) quiet(ctx context.Context) (*cluster.View, error) {
	for {
		changed := s.cluster.Changed()
		view := s.cluster.View()
		quiet := view.Status == cluster.OK && view.Epoch != 0 && view.Self >= 0 && view.Complete() &&
			s.node.Recovery.AllUpToDate(view.Epoch) && s.cfg.Hours.Has(time.Now())
		s.mu.Lock()
		s.held = !quiet
		s.mu.Unlock()
		if quiet && ctx.Err() == nil {
			return view, nil
		}
		timer := time.NewTimer(pollEvery)
		select {
		case <-changed:
		case <-timer.C:
		case <-ctx.Done():
			timer.Stop()
			return nil, context.Cause(ctx)
		}
		timer.Stop()
	}
}

func (s *Scrubber) sleep(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-ctx.Done():
		return false
	}
}

// began reports whether a pass is under way, and begins one if it is time.
func (s *Scrubber) began(view *cluster.View) bool {
	s.load(view.Settings.Ctime)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.state.running() {
		return true
	}
	if time.Now().Before(s.due()) {
		return false
	}
	ids, err := s.node.Store.IDs(0)
	if err != nil {
		s.log.Error("the scrub cannot begin", "err", err)
		return false
	}
	s.state.now = report.ScrubPass{Began: uint64(time.Now().Unix()), Objects: uint64(len(ids))}
	s.state.cursor = 0
	return true
}

// load reads the saved state once. It starts afresh if the state is damaged, or belongs to
// a cluster with another creation time.
func (s *Scrubber) load(ctime uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.state.ctime == ctime {
		return
	}
	b, err := s.node.Store.ScrubState()
	if err == nil && b != nil {
		s.state, err = decodeState(b)
	}
	if err != nil {
		s.log.Warn("the scrub begins anew", "err", err)
	}
	if s.state.ctime != ctime {
		s.state = state{ctime: ctime, since: uint64(time.Now().Unix())}
		s.saveLocked()
	}
}

// saveLocked writes the state to the store. The caller holds mu.
func (s *Scrubber) saveLocked() {
	s.saved = time.Now()
	if err := s.node.Store.SetScrubState(s.state.append(nil)); err != nil {
		s.log.Error("the store does not remember how far the scrub has come", "err", err)
	}
}

// batch bounds the object ids in one request to a holder.
const batch = 4096

// pass runs the current pass from its cursor to the end. It fails only when ctx ends.
func (s *Scrubber) pass(ctx context.Context) error {
	pace := pacer{rate: s.cfg.Rate}
	for {
		view, err := s.quiet(ctx)
		if err != nil {
			return err
		}
		s.mu.Lock()
		from := s.state.cursor
		s.mu.Unlock()
		ids, err := s.node.Store.IDs(from)
		ids = ids[:min(len(ids), batch)]
		var assigned, lost []sheep.ObjectID
		switch {
		case err != nil:
		case len(ids) > 0:
			assigned, err = s.assigned(ctx, view, ids)
		default:
			if lost, err = s.lost(ctx); err == nil {
				s.end(lost)
				return nil
			}
		}
		if err != nil {
			s.log.Debug("the scrub waits", "err", err)
			if !s.sleep(ctx, pollEvery) {
				return context.Cause(ctx)
			}
			continue
		}
		for _, id := range assigned {
			if err := s.step(ctx, id, &pace); err != nil {
				return err
			}
		}
		s.advance(ids[len(ids)-1] + 1)
	}
}

// step compares one object once all is quiet. It starts again if a new epoch has spoiled that.
func (s *Scrubber) step(ctx context.Context, id sheep.ObjectID, pace *pacer) error {
	var size uint32
	for again := true; again; {
		view, err := s.quiet(ctx)
		if err != nil {
			return err
		}
		err = s.node.Background(ctx, func() error {
			size = s.object(ctx, view, id)
			return nil
		})
		if err != nil || ctx.Err() != nil {
			return context.Cause(ctx)
		}
		again = size == 0 && s.cluster.View().Epoch != view.Epoch
	}
	s.advance(id + 1)
	if wait := pace.spent(time.Now(), size); wait > 0 && !s.sleep(ctx, wait) {
		return context.Cause(ctx)
	}
	return nil
}

// advance sets the cursor to next, and saves the state if that is due.
func (s *Scrubber) advance(next sheep.ObjectID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.state.cursor = next
	if time.Since(s.saved) >= saveEvery {
		s.saveLocked()
	}
}

// end finishes the pass and lists the lost objects. An object that still differs stays
// listed until it is repaired or removed.
func (s *Scrubber) end(lost []sheep.ObjectID) {
	ids, err := s.node.Store.IDs(0)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.state.left = slices.DeleteFunc(s.state.left, func(id sheep.ObjectID) bool {
		_, found := slices.BinarySearch(ids, id)
		return !found && err == nil
	})
	s.state.left = append(s.state.left, lost[:min(len(lost), maxLeft-len(s.state.left))]...)
	p := s.state.now
	p.Differing += uint64(len(lost))
	p.Ended = uint64(time.Now().Unix())
	s.state.last, s.state.now, s.state.cursor = p, report.ScrubPass{}, 0
	s.saveLocked()
	level := slog.LevelInfo
	if p.Differing > 0 {
		level = slog.LevelWarn
	}
	s.log.Log(context.Background(), level, "the scrub has compared the copies of all objects", "objects", p.Compared,
		"differing", p.Differing, "repaired", p.Repaired, "lost", len(lost))
}

// A pacer keeps to a rate.
type pacer struct {
	rate uint64    // bytes a second; 0 is no limit
	free time.Time // when all spent bytes are paid for
}

// spent says that n bytes were spent, and returns how long to wait.
func (p *pacer) spent(now time.Time, n uint32) time.Duration {
	if p.rate == 0 {
		return 0
	}
	if p.free.Before(now.Add(-time.Second)) {
		p.free = now // a pause earns no burst
	}
	p.free = p.free.Add(time.Duration(float64(n) / float64(p.rate) * float64(time.Second)))
	return p.free.Sub(now)
}
