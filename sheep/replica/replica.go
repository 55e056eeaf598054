// Package replica is the peer role of a node. It stands between the fan-outs of all nodes
// and the local store, and decides whether a request may reach the store.
//
// The gate is a lock that covers both the checks and the store's operation. A request must
// carry the node's epoch: an older one is refused, and a newer one waits. A write must
// carry the newest generation that the log has granted. And the copy must be up to date:
// otherwise recovery verifies it first.
//
// After Install(E) has returned, no write of an older epoch reaches the store, whatever
// its sender or the network does.
package replica

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/base/delta"
	"sheepdog/sheep/replica/copies"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/store"
)

// A Verifier compares this node's copies with those of other nodes. Recovery implements it.
type Verifier interface {
	// Verify returns nil once the copy, or its absence, is up to date in the epoch of ref.
	// It fetches the object if necessary; with sheep.StaleReject it may return
	// sheep.ErrStaleCopy instead. If this node is no holder, the error is ErrNotHolder.
	Verify(ctx context.Context, ref sheep.Ref) error

	// Align makes one attempt to make the copy equal to the authoritative one in ref.Epoch.
	// Unlike Verify, it waits for no other holder to do the same.
	Align(ctx context.Context, ref sheep.Ref) error

	// Unflushed removes the objects from ids that a flush in epoch e need not verify.
	Unflushed(ctx context.Context, e sheep.Epoch, ids []sheep.ObjectID) []sheep.ObjectID

	// Intact reports whether the copy is as this node left it in order: it has every write that
	// the node has answered, durably, and no other. The intent log then means nothing for it.
	Intact(id sheep.ObjectID) bool

	// Suspects returns the spots in which the copy may differ from the one that q describes, as
	// far as this node can tell.
	Suspects(id sheep.ObjectID, q proto.BlockQuery) delta.Spots

	// State describes the copy, for a node that verifies its own.
	State(id sheep.ObjectID) State

	// Summary is State from memory. Written is only an upper bound. Exists is false for a bad copy
	// too, and then proves nothing.
	Summary(id sheep.ObjectID) State
}

// Epochs lets the replica wait for the cluster log.
type Epochs interface {
	WaitEpoch(ctx context.Context, e sheep.Epoch) error

	// Sync returns nil when this node has applied all that was logged before the call.
	Sync(ctx context.Context) error
}

// A State describes one node's copy of an object. If neither Exists nor Removed is set,
// the node knows nothing, and the object may still exist.
type State struct {
	ID          sheep.ObjectID
	Exists      bool
	Removed     bool        // the object was removed by the epoch Written
	UpToDate    bool        // the copy, or its absence, has every answered change
	InIntentLog bool        // the intent log names it: a write may have been in flight or unsynced
	Flushed     bool        // no write that the copy has taken waits for a client's flush
	Bad         bool        // it exists and cannot be read
	Dense       bool        // it has the space for all its bytes
	Busy        bool        // the node serves clients at the moment
	Written     sheep.Epoch // epoch of the latest write, or of the removal
	UpToDateIn  sheep.Epoch // the last epoch in which the copy was known to be up to date
	Member      sheep.Epoch // the first epoch of the node's incarnation; 0 if unknown
	Skipped     sheep.Epoch // the first epoch after UpToDateIn in which the node cannot have served the copy; 0 if it knows of none

	Version sheep.CopyVersion // of the copy, or of the removal; zero unless it has changed lately
}

// A Replica serves the copies that this node holds.
type Replica struct {
	store       *store.Store
	incarnation sheep.Incarnation
	epochs      Epochs
	copies      *copies.Tracker // set once, by Serve
	verifier    Verifier        // set once, by Serve
	failed      func(error)     // set once, by Serve
	overflow    func() bool     // set once, by Overflow; or nil
	throttle    *throttle

	gate   sync.RWMutex
	epoch  sheep.Epoch // guarded by gate; 0 while not serving
	closed bool        // guarded by gate

	listings listings

	fences sync.Map // VDIID → *fence

	recalls [256]atomic.Uint32 // counts recalls by the low byte of the object id
}

// ErrNotHolder says that placement gives the object to other nodes only.
var ErrNotHolder = fmt.Errorf("%w: this node is not to hold it", sheep.ErrNoObject)

// New returns a replica over st that refuses everything until Serve and
// Install are called.
func New(st *store.Store, inc sheep.Incarnation, epochs Epochs) *Replica {
	return &Replica{store: st, incarnation: inc, epochs: epochs, throttle: newThrottle()}
}

// Serve connects the replica to recovery. The replica calls failed when the whole store has
// failed. The node calls Serve before the first request.
func (r *Replica) Serve(t *copies.Tracker, v Verifier, failed func(error)) {
	r.copies, r.verifier, r.failed = t, v, failed
}

// Overflow sets a function that the replica calls when a change finds the disk full. fn
// must not block. It returns true if this node is about to hold fewer objects; the sender
// then repeats the change. The node calls Overflow before the first request.
func (r *Replica) Overflow(fn func() bool) { r.overflow = fn }

// Incarnation returns this node's incarnation.
func (r *Replica) Incarnation() sheep.Incarnation { return r.incarnation }

// Ready verifies this node's copy as far as ref.OnStale asks. It may wait until absent
// nodes are back.
func (r *Replica) Ready(ctx context.Context, ref sheep.Ref) error {
	if ref.OnStale == sheep.StaleMarkDirty || r.copies.UpToDate(ref) {
		return nil
	}
	return r.verifier.Verify(ctx, ref)
}

// errNotUpToDate says that a request must wait for the verification of the copy.
var errNotUpToDate = fmt.Errorf("%w: it is not verified", sheep.ErrStaleCopy)

// whenReady calls try after Ready. It starts again if the copy has lost its state in between,
// or if try finds the copy bad or lost.
func (r *Replica) whenReady(ctx context.Context, ref sheep.Ref, try func(sheep.Ref) error) error {
	for {
		if err := r.Ready(ctx, ref); err != nil {
			return err
		}
		switch err := try(ref); {
		case ref.PeersHaveIt && errors.Is(err, sheep.ErrNoObject):
			r.copies.MarkBad(ref.ID)
			ref.PeersHaveIt = false // once only: the object may have been removed since
		case !errors.Is(err, sheep.ErrStaleCopy):
			return err
		case ref.OnStale == sheep.StaleMarkDirty:
			ref.OnStale = sheep.StaleSync // no resync takes dirty ranges any more
		}
	}
}

// withCopy runs fn under the gate once the copy is up to date.
func (r *Replica) withCopy(ctx context.Context, ref sheep.Ref, fn func() error) error {
	return r.whenReady(ctx, ref, func(ref sheep.Ref) error {
		return r.Admit(ctx, ref, func() error {
			if !r.copies.UpToDate(ref) {
				return errNotUpToDate
			}
			return r.classifyError(ref.ID, fn())
		})
	})
}

// Read fills p from offset off of this node's copy.
func (r *Replica) Read(ctx context.Context, ref sheep.Ref, p []byte, off uint32) error {
	r.NoteRequest()
	return r.withCopy(ctx, ref, func() error { return r.store.Read(ref.ID, ref.Size, p, off) })
}

// ReadAny is Read of a copy in any state. Recovery fetches with it.
func (r *Replica) ReadAny(ctx context.Context, ref sheep.Ref, p []byte, off uint32) error {
	return r.inEpoch(ctx, ref.Epoch, func() error {
		return r.noteBad(ref.ID, r.store.ReadSparse(ref.ID, ref.Size, p, off))
	})
}

// noteBad marks the copy bad if err is an I/O error of that copy alone. It returns err.
func (r *Replica) noteBad(id sheep.ObjectID, err error) error {
	if errors.Is(err, sheep.ErrIO) && r.store.Err() == nil {
		r.copies.MarkBad(id)
	}
	return err
}

// States returns the states of the objects ids, in their order.
func (r *Replica) States(ctx context.Context, e sheep.Epoch, ids []sheep.ObjectID) ([]State, error) {
	return r.states(ctx, e, ids, r.verifier.State)
}

// Summaries is States with Verifier.Summary.
func (r *Replica) Summaries(ctx context.Context, e sheep.Epoch, ids []sheep.ObjectID) ([]State, error) {
	return r.states(ctx, e, ids, r.verifier.Summary)
}

func (r *Replica) states(ctx context.Context, e sheep.Epoch, ids []sheep.ObjectID, describe func(sheep.ObjectID) State) ([]State, error) {
	states := make([]State, len(ids))
	busy := r.throttle.serves(time.Now())
	err := r.inEpoch(ctx, e, func() error {
		for i, id := range ids {
			states[i] = describe(id)
			states[i].Busy = busy
		}
		return nil
	})
	return states, err
}

// Align is Verifier.Align, once this node is in ref.Epoch.
func (r *Replica) Align(ctx context.Context, ref sheep.Ref) error {
	if err := r.inEpoch(ctx, ref.Epoch, func() error { return nil }); err != nil {
		return err
	}
	return r.verifier.Align(ctx, ref)
}

// Intents returns the objects that the intent log names.
func (r *Replica) Intents(ctx context.Context, e sheep.Epoch) ([]sheep.ObjectID, error) {
	var ids []sheep.ObjectID
	err := r.inEpoch(ctx, e, func() error {
		ids = r.store.Intents()
		return nil
	})
	return ids, err
}

// Digest returns the SHA-1 of the whole stored object, read afresh.
func (r *Replica) Digest(ctx context.Context, e sheep.Epoch, id sheep.ObjectID) (sum [20]byte, err error) {
	err = r.inEpoch(ctx, e, func() error {
		sum, err = r.store.Digest(id)
		if err = r.noteBad(id, err); errors.Is(err, sheep.ErrIO) && r.store.Vanished(id) {
			return fmt.Errorf("the file of object %v is gone: %w", id, sheep.ErrNoObject) // dog vdi check tells the two apart
		}
		return err
	})
	return sum, err
}

// Blocks returns the digests of the blocks in which this node's copy may differ from the asker's.
func (r *Replica) Blocks(ctx context.Context, ref sheep.Ref, q proto.BlockQuery) (d proto.BlockDigests, err error) {
	err = r.inEpoch(ctx, ref.Epoch, func() error {
		info, err := r.store.Check(ref.ID)
		if err == nil && ref.Size > info.Size { // so a request costs no more than its file
			return fmt.Errorf("%w: object %v has %d bytes, not %d", sheep.ErrInvalid, ref.ID, info.Size, ref.Size)
		}
		s := delta.Survey{Key: q.Key, Size: ref.Size, Suspects: r.verifier.Suspects(ref.ID, q)}
		s.Suspects.Join(q.Suspects.Spots())
		if s.Chunks = s.Suspects.Chunks(); err == nil {
			d.Suspects = s.Chunks
			d.Digests, err = r.store.Digests(ref.ID, &s)
		}
		return r.noteBad(ref.ID, err)
	})
	return d, err
}
