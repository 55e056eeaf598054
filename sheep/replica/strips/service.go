package strips

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"sheepdog/sheep"
	"sheepdog/sheep/base/wait"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/replica"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/store"
)

const (
	// maxRebuilds bounds the objects that one primary rebuilds at a time. A rebuild waits for
	// reads on the same connections, so rebuilds must never fill a connection.
	maxRebuilds = 8

	// orphanAge is how long a write stays staged before its holder has it settled. A living
	// writer makes its checkpoint much sooner.
	orphanAge = 5 * time.Second
)

// Cluster is what the package needs of the membership.
type Cluster interface {
	View() *cluster.View
	Ref(id sheep.ObjectID) (ref sheep.Ref, known bool)
	WaitEpoch(ctx context.Context, e sheep.Epoch) error
}

// Recovery tracks which objects of this node need work. Package recovery has the contract.
type Recovery interface {
	StripState(id sheep.ObjectID) proto.StripState
	Replace(ref sheep.Ref, fn func() error) error
	MarkUnverified(id sheep.ObjectID)
	NoteRebuilt(bytes uint64)
	ReportLoss(ctx context.Context, id sheep.ObjectID) error
}

// History knows the holders of an object in past epochs.
type History interface {
	Holders(ctx context.Context, view *cluster.View, ref sheep.Ref, e sheep.Epoch) ([]sheep.Node, error)
}

// Parts are what a Service is made of. All are required.
type Parts struct {
	Store    *store.Store
	Replica  *replica.Replica // checks epochs and generations
	Cluster  Cluster
	Recovery Recovery
	History  History
	Peers    Peers // carries this node's opens, reads and writes
	Urgent   Peers // carries the requests that opens wait for
	Log      *slog.Logger
}

// A Service is one node's part in erasure coding, as a holder and as a primary.
type Service struct {
	Parts
	front, back network // over Peers and over Urgent

	promises promises
	peerings wait.Mutexes[sheep.ObjectID]
	rebuilds *semaphore.Weighted
	round    atomic.Uint64 // of the last term that this node has begun
}

// New returns the service of a node.
func New(p Parts) *Service {
	s := &Service{Parts: p, rebuilds: semaphore.NewWeighted(maxRebuilds)}
	s.front.peers, s.front.local = p.Peers, s
	s.back.peers, s.back.local = p.Urgent, s
	s.round.Store(uint64(time.Now().UnixNano())) // a good guess: see outbid
	return s
}

// Group returns the nodes of the epoch of view.
func (s *Service) Group(view *cluster.View) *Group { return s.front.group(view) }

// groupOf returns the nodes of a request's epoch, for the requests that it causes.
func (s *Service) groupOf(ctx context.Context, ref sheep.Ref) (*Group, error) {
	if err := s.Replica.Admit(ctx, ref, func() error { return nil }); err != nil {
		return nil, err
	}
	if err := s.Cluster.WaitEpoch(ctx, ref.Epoch); err != nil {
		return nil, err
	}
	view := s.Cluster.View()
	if view.Epoch != ref.Epoch {
		return nil, &sheep.StaleEpochError{Sent: ref.Epoch, Current: view.Epoch}
	}
	return s.back.group(view), nil
}

// Heal gives this node, a holder, a current strip of the object, or removes the remains
// of an object that does not exist. It reports whether it has rebuilt the strip. The
// errors are those of Open.
func (s *Service) Heal(ctx context.Context, view *cluster.View, ref sheep.Ref) (rebuilt bool, err error) {
	if s.peered(ref.ID, view.Epoch) {
		return false, nil // another open would only interrupt the writer
	}
	o, err := s.Group(view).Open(ctx, ref, proto.ForHeal)
	return err == nil && o.Rebuilt != 0, err
}

// Check verifies the parity of an object and rebuilds each wrong or missing strip. If the
// primary finds the object beyond repair, the map's Result and Reason say so.
func (s *Service) Check(ctx context.Context, id sheep.ObjectID) (proto.StripMap, error) {
	ref, _ := s.Cluster.Ref(id)
	return s.Group(s.Cluster.View()).askPrimary(ctx, ref, proto.ForCheck)
}

// Locate returns the map of an object's current strips, even if they are too few for a
// read. It rebuilds nothing.
func (s *Service) Locate(ctx context.Context, id sheep.ObjectID) (proto.StripMap, error) {
	ref, _ := s.Cluster.Ref(id)
	return s.Group(s.Cluster.View()).askPrimary(ctx, ref, proto.ForRead)
}

// ReadStrip fills p from offset off of one strip, on whichever node has it. C's dog asks
// for a strip at its position on the ring. The error is sheep.ErrNoObject if it is missing.
func (s *Service) ReadStrip(ctx context.Context, ref sheep.Ref, index uint8, p []byte, off uint32) error {
	o, err := s.Group(s.Cluster.View()).Open(ctx, ref, proto.ForRead)
	if err != nil {
		return err
	}
	if !o.Exists || int(index) >= len(o.Nodes) || o.Nodes[index] == proto.NoNode {
		return fmt.Errorf("strip %d of object %v: %w", index, ref.ID, sheep.ErrNoObject)
	}
	req, r := o.readRequest(ref), o.group.newRound()
	defer r.release()
	req.Index, req.Write.Off = index, off
	r.add(o.Nodes[index], req).reply = p
	return r.run(ctx)
}

// peered reports whether the last peering was in epoch e and has advanced this node's strip.
func (s *Service) peered(id sheep.ObjectID, e sheep.Epoch) bool {
	promised := s.promises.of(id)
	if promised.Epoch != e {
		return false
	}
	state := s.state(id)
	return state.Exists && !state.Bad && !state.Damaged && state.Applied.Term.Compare(settleTerm(promised)) >= 0
}

// Needed reports whether the object still needs the strip of this node, which is no
// holder. With fewer zones than strips that strip is parity that no holder has. A node
// that is being drained gives it up if the holders have some parity of their own.
func (s *Service) Needed(ctx context.Context, view *cluster.View, ref sheep.Ref) (bool, error) {
	g := s.Group(view)
	o, err := g.Open(ctx, ref, proto.ForRead)
	if err != nil || !o.Exists {
		return err != nil, err
	}
	holders := g.holders(ref)
	if len(without(holders, o.Nodes)) > 0 {
		return true, fmt.Errorf("object %v: a holder has no strip yet: %w", ref.ID, sheep.ErrAgain)
	}
	leaves := view.Nodes[view.Self].In(view.Drained) && len(holders) > int(ref.Policy.Data)
	return slices.Contains(o.Nodes, view.Self) && !leaves, nil
}

// An orphan names the oldest staged write of an object in an epoch.
type orphan struct {
	sheep.StableVersion
	epoch sheep.Epoch
}

// Run has the primaries settle the writes that their writers have left staged on this
// node, until ctx ends.
func (s *Service) Run(ctx context.Context) {
	tick := time.NewTicker(orphanAge)
	defer tick.Stop()
	var seen map[orphan]bool
	for {
		select {
		case <-tick.C:
			seen = s.settleOrphans(ctx, seen)
		case <-ctx.Done():
			return
		}
	}
}

// settleOrphans opens each object whose oldest staged write was there at the last call.
// The maps say for each such write whether an open has succeeded. A stale strip keeps its
// staged writes even then, until recovery replaces or removes it.
func (s *Service) settleOrphans(ctx context.Context, before map[orphan]bool) map[orphan]bool {
	now, view := make(map[orphan]bool), s.Cluster.View()
	for _, id := range s.Store.Staging() {
		_, staged, _ := s.Store.Strip(id)
		ref, _ := s.Cluster.Ref(id)
		if len(staged) == 0 || !ref.Policy.Erasure() || view.Serving() != nil {
			continue
		}
		key := orphan{sheep.StableVersion{ID: id, Version: staged[0].Version}, view.Epoch}
		opened, old := before[key]
		if old && !opened {
			_, err := s.Group(view).Open(ctx, ref, proto.ForRead)
			s.Log.Debug("opened an object with abandoned writes", "oid", id, "err", err)
			opened = err == nil
		}
		now[key] = opened
	}
	return now
}
