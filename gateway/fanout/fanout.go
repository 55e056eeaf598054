// Package fanout turns a request for an object into requests to its holders.
//
// Placement names the holders for one epoch. The object's policy selects a layout: whole
// copies (replicas.go) or strips (strips.go). A write succeeds when every holder of the
// current epoch has taken it. If a holder has died or is at another epoch, the fan-out
// waits for the next epoch and sends the whole write again. No other link refreshes an
// epoch. So a client never sees a partial write as a success, nor an error that waiting
// could have avoided.
//
// The fan-out remembers which incarnations have answered deferred writes. A flush uses
// that to choose the nodes that it asks, and to detect write loss.
package fanout

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"

	"sheepdog/sheep"
	"sheepdog/sheep/base/inflight"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/replica"
	"sheepdog/sheep/replica/strips"
	"sheepdog/sheep/rpc/peer"
	"sheepdog/sheep/rpc/proto"
)

// Cluster is what the fan-out needs of the membership.
type Cluster interface {
	View() *cluster.View
	Changed() <-chan struct{}
	Lease() error
	Sync(ctx context.Context) error
}

// Peers sends requests to other nodes in the peer role.
type Peers interface {
	Read(ctx context.Context, to peer.Peer, ref sheep.Ref, p []byte, off uint32) error
	StartWrite(ctx context.Context, to peer.Peer, ref sheep.Ref, w *sheep.Write, done func(error))
	Remove(ctx context.Context, to peer.Peer, ref sheep.Ref) error
	Keep(ctx context.Context, to peer.Peer, ref sheep.Ref) error
	Flush(ctx context.Context, to peer.Peer, f sheep.Flush) (failures uint64, err error)
	Stat(ctx context.Context, to peer.Peer, e sheep.Epoch, ids []sheep.ObjectID) ([]proto.CopyState, error)
}

var (
	_ sheep.Objects = (*Fanout)(nil)
	_ sheep.Flusher = (*Fanout)(nil)
)

// A Fanout stores objects on the nodes of the cluster.
type Fanout struct {
	cluster Cluster
	local   *replica.Replica
	peers   Peers
	coded   *coded
	log     *slog.Logger

	deferred      deferred
	prechecks     prechecks
	numbers       numbers
	groups        sync.Pool             // of *group
	rotation      atomic.Uint32         // which remote copy a read asks first
	noVerifyUntil atomic.Int64          // nanoseconds since 1970; see verifyForTrash
	current       atomic.Pointer[nodes] // of the newest view that a request has met
}

// New returns a fan-out that reaches this node's copies through local, other copies
// through peers, and strips through service. The caller must start Run, or writes to
// erasure-coded objects soon wait for ever.
func New(c Cluster, local *replica.Replica, peers Peers, service *strips.Service, log *slog.Logger) *Fanout {
	f := &Fanout{cluster: c, local: local, peers: peers, log: log}
	f.coded = newCoded(f, service)
	f.rotation.Store(rand.Uint32())
	return f
}

// A layout spreads an object over its holders. Each method makes one try in the view v,
// whose epoch is ref.Epoch. The epoch loop repeats a try that the next epoch may cure.
type layout interface {
	read(ctx context.Context, v *nodes, ref sheep.Ref, p []byte, off uint32) error
	write(ctx context.Context, v *nodes, ref sheep.Ref, w *sheep.Write) error
	remove(ctx context.Context, v *nodes, ref sheep.Ref) error
	verifyForTrash(ctx context.Context, v *nodes, ref sheep.Ref) sheep.Ref
}

// layout returns the layout of objects with the given policy.
func (f *Fanout) layout(p sheep.Policy) layout {
	if p.Erasure() {
		return f.coded
	}
	return replicas{f}
}

// Read fills p from offset off of the object. It ignores ref.Epoch, and waits while a
// later epoch may help. The error is sheep.ErrNoObject if no holder has the object.
func (f *Fanout) Read(ctx context.Context, ref sheep.Ref, p []byte, off uint32) error {
	return f.retry(ctx, "read", ref, func(v *nodes) error {
		ref.Epoch = v.Epoch
		return f.layout(ref.Policy).read(ctx, v, ref, p, off)
	})
}

// Write changes the object at every holder. The caller must not have overlapping writes in
// flight, and may reuse w when Write returns. After an error some holders may have the
// change.
//
// The error is sheep.ErrStaleOwner if a holder knows a newer generation than ref's, and
// sheep.ErrHalt if the epoch has too few zones. With w.From it is sheep.ErrNotSupported
// unless every holder has a good copy of that object.
func (f *Fanout) Write(ctx context.Context, ref sheep.Ref, w *sheep.Write) error {
	if writes := f.deferred.startWrite(ref, w.Durable); writes != nil {
		defer writes.Add(-1)
		defer f.local.WriteOut()
	}
	return f.retry(ctx, "write", ref, func(v *nodes) error {
		ref.Epoch = v.Epoch
		if w.From != nil && (v.Level < cluster.LevelHolderCopy || !colocated(v, ref, *w.From)) {
			return sheep.ErrNotSupported
		}
		return f.layout(ref.Policy).write(ctx, v, ref, w)
	})
}

// colocated reports whether every holder of ref has a whole copy of source.
func colocated(v *nodes, ref, source sheep.Ref) bool {
	if ref.Policy.Erasure() || source.Policy.Erasure() || ref.Size != source.Size {
		return false
	}
	sources := v.Ring.Place(source.ID, source.Policy)
	return !slices.ContainsFunc(v.Ring.Place(ref.ID, ref.Policy), func(i int) bool { return !slices.Contains(sources, i) })
}

// run returns the run under which the owner numbers its changes, or 0 if a holder may not
// understand numbers.
func (v *nodes) run() uint64 {
	if v.Level < cluster.LevelVersions {
		return 0
	}
	return v.Run
}

// Remove removes the object at every holder. It returns sheep.ErrNoObject if no holder
// had it.
func (f *Fanout) Remove(ctx context.Context, ref sheep.Ref) error {
	return f.retry(ctx, "remove", ref, func(v *nodes) error {
		ref.Epoch = v.Epoch
		layout := f.layout(ref.Policy)
		if ref.Trash != 0 && v.HealedEpoch != v.Epoch {
			return layout.remove(ctx, v, layout.verifyForTrash(ctx, v, ref))
		}
		return layout.remove(ctx, v, ref)
	})
}

// Keep asks the holders to copy the first ref.Size bytes of an inode into their trash. It
// succeeds if one holder does.
func (f *Fanout) Keep(ctx context.Context, ref sheep.Ref) error {
	return f.retry(ctx, "keep", ref, func(v *nodes) error {
		errs, err := f.askAll(ctx, v, ref, f.local.Keep, f.peers.Keep)
		if err != nil || slices.Contains(errs, nil) {
			return err
		}
		return worst(errs)
	})
}

// askAll sends a request without data to all holders at once, and returns their answers.
func (f *Fanout) askAll(ctx context.Context, v *nodes, ref sheep.Ref,
	local func(context.Context, sheep.Ref) error, remote func(context.Context, peer.Peer, sheep.Ref) error) ([]error, error) {
	ref.Epoch = v.Epoch
	holders, err := place(v, ref)
	if err != nil {
		return nil, err
	}
	return f.ask(ctx, v, ref, holders.list(), local, remote), nil
}

// ask is askAll for the given nodes.
func (f *Fanout) ask(ctx context.Context, v *nodes, ref sheep.Ref, nodes []int,
	local func(context.Context, sheep.Ref) error, remote func(context.Context, peer.Peer, sheep.Ref) error) []error {
	var wg sync.WaitGroup
	errs := make([]error, len(nodes))
	req := inflight.Of(ctx)
	round := req.Asks(v.Epoch, v.Nodes, nodes, v.Self)
	for k, i := range nodes {
		wg.Go(func() {
			defer req.Answered(round, k)
			if i == v.Self {
				errs[k] = local(ctx, ref)
			} else {
				errs[k] = remote(ctx, v.peers[i], ref)
			}
		})
	}
	wg.Wait()
	return errs
}

// removed combines the holders' answers to a removal. The result is sheep.ErrNoObject only
// if no holder had the object.
func removed(errs []error) error {
	missing := 0
	for i, err := range errs {
		if errors.Is(err, sheep.ErrNoObject) {
			missing++
			errs[i] = nil
		}
	}
	if missing == len(errs) {
		return sheep.ErrNoObject
	}
	return worst(errs)
}

// nodes is a view, with what the fan-out derives from it once for all requests.
type nodes struct {
	*cluster.View
	peers    []peer.Peer // of View.Nodes, index by index
	shuns    []shun      // likewise
	complete bool        // the cluster is healed

	usual *usualRing
}

// nodes returns the current view.
func (f *Fanout) nodes() *nodes {
	v := f.cluster.View()
	old := f.current.Load()
	if old != nil && old.View == v {
		return old
	}
	n := &nodes{View: v, peers: make([]peer.Peer, len(v.Nodes)), complete: v.Complete()}
	for i, node := range v.Nodes {
		n.peers[i].Node = node
		if m, ok := v.MemberAt(node); ok {
			n.peers[i].Incarnation = m.Incarnation
		}
	}
	n.usual = n.usualRing()
	n.inheritShuns(old)
	f.current.Store(n)
	return n
}

// place returns the holders of the object in the epoch of v.
func place(v *nodes, ref sheep.Ref) (h holders, err error) {
	h.n = len(v.Ring.AppendPlace(h.index[:0], ref.ID, ref.Policy))
	if h.n == 0 {
		return h, fmt.Errorf("object %v: no node stores data in epoch %d: %w", ref.ID, v.Epoch, sheep.ErrHalt)
	}
	return h, nil
}

// placeForWrite is place, but refuses in a strict cluster with too few zones.
func placeForWrite(v *nodes, ref sheep.Ref) (holders, error) {
	h, err := place(v, ref)
	if err == nil && h.n < ref.Policy.Width() && v.Settings.Flags&cluster.FlagStrict != 0 {
		err = fmt.Errorf("object %v: %d zones for %d copies in epoch %d: %w", ref.ID, h.n, ref.Policy.Width(), v.Epoch, sheep.ErrHalt)
	}
	return h, err
}

// holders is a list of indexes into a view's nodes that lives on the stack.
type holders struct {
	index [sheep.MaxCopies]int
	n     int
}

func (h *holders) list() []int { return h.index[:h.n] }
