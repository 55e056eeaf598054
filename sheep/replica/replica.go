// Package replica is the peer role of a node: it stands between whoever asks
// (the fan-out of this node or of another) and the store, and decides whether
// a request may touch the store at all.
//
// Three gates are checked under the lock that covers the application, not at
// the door. The epoch: a request of an older one is refused, one of a newer
// one waits until this node has caught up, and a new epoch is installed only
// when everything admitted under the old one has been applied. The generation:
// a write made under an ownership that has moved on is refused, and so is one that
// the log has never granted. The state: a
// copy that may have missed a write is compared with its peers before it is
// read or changed, which recovery does on the replica's behalf.
//
// What the package promises: after Install(E) returns no write of an older
// epoch reaches the store, whatever its sender or the network does.
package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"sheepdog/sheep"
	"sheepdog/sheep/store"
)

// Verifier knows which copies of this node's store are current.
type Verifier interface {
	// AllUpToDate reports, without waiting, whether all copies of this node are
	// current in epoch e.
	AllUpToDate(e sheep.Epoch) bool

	// UpToDate reports, without waiting, whether this node's copy of the
	// object, or its absence, is current in the epoch of ref.
	UpToDate(ref sheep.Ref) bool

	// Verify returns nil once it is, having fetched the object if need be. If
	// this node is not to hold the object the error is ErrNotHolder: a copy
	// that was fetched would not stay current.
	Verify(ctx context.Context, ref sheep.Ref) error

	// Check is Verify without fetching the object. If that is what it takes, the
	// error is sheep.ErrStaleCopy.
	Check(ctx context.Context, ref sheep.Ref) error

	// MarkDirty takes note that other copies of the object have changed in the n bytes at
	// off, which are then read after this call, before the copy counts as current. It
	// reports whether it has, which it does only after Check has said so.
	MarkDirty(ref sheep.Ref, off, n uint32) bool

	// Replace runs fn, which replaces or removes the whole object, while
	// nothing else verifies it; afterwards the copy counts as current.
	Replace(ref sheep.Ref, fn func() error) error

	// MarkBad says that the copy could not be read or written, or is missing: it is
	// to be replaced by another node's.
	MarkBad(id sheep.ObjectID)

	// MarkUnverified says that a write may have reached this copy in part, or other
	// copies only: it is to be compared with them.
	MarkUnverified(id sheep.ObjectID)

	// OwnIntents returns the unverified objects of vdi that this node has written lately. The
	// write-intent log may have evicted them.
	OwnIntents(vdi sheep.VDIID) []sheep.ObjectID

	// State says what the copy is worth.
	State(id sheep.ObjectID) State
}

// Epochs waits for this node to catch up.
type Epochs interface {
	WaitEpoch(ctx context.Context, e sheep.Epoch) error

	// Sync returns nil when this node has applied all that was logged before the call.
	Sync(ctx context.Context) error
}

// A State is what a node says of its copy of an object. If neither Exists nor
// Removed is set the node knows nothing: that is no proof that there is no object.
type State struct {
	ID          sheep.ObjectID
	Exists      bool
	Removed     bool        // the object was removed by the epoch Written
	UpToDate    bool        // it is current in this epoch
	InIntentLog bool        // the intent log names it: a write may have been in flight or unsynced
	Bad         bool        // it exists and cannot be read
	Busy        bool        // the node serves clients at the moment
	Written     sheep.Epoch // epoch of the latest write, or of the removal
	Current     sheep.Epoch // the last epoch for which the copy was known to be current
	Member      sheep.Epoch // the first epoch that this life of the node has been a member in; 0 if unknown
}

// A Replica serves the copies that this node holds.
type Replica struct {
	store       *store.Store
	incarnation sheep.Incarnation
	epochs      Epochs
	verifier    Verifier    // set once, by Serve
	failed      func(error) // set once, by Serve
	overflow    func() bool // set once, by Overflow; or nil
	throttle    *throttle
	began       time.Time

	gate  sync.RWMutex
	epoch sheep.Epoch // guarded by gate; 0 while not serving

	reigns sync.Map // VDIID → *reign

	recalls [256]atomic.Uint32 // of the objects whose ids end in the index
}

// ErrNotHolder is what a node answers that is not to hold the object.
var ErrNotHolder = fmt.Errorf("%w: this node is not to hold it", sheep.ErrNoObject)

// errAhead says that a request is of an epoch that this node has not reached.
var errAhead = errors.New("request is ahead of this node")

// New returns a replica over st that refuses everything until Serve and
// Install are called.
func New(st *store.Store, inc sheep.Incarnation, epochs Epochs) *Replica {
	return &Replica{store: st, incarnation: inc, epochs: epochs, throttle: newThrottle(), began: time.Now()}
}

// Serve sets the judge of copies and what is called when the store has failed
// as a whole. It must be called before the first request.
func (r *Replica) Serve(t Verifier, failed func(error)) { r.verifier, r.failed = t, failed }

// Overflow sets what is told of changes without room. It must not wait, and reports
// whether they are to be repeated, because this node is about to hold fewer objects.
// It must be called before the first request.
func (r *Replica) Overflow(fn func() bool) { r.overflow = fn }

// noRoom returns err, which a change has ended with. If that lacks room that others
// have, the sender is to repeat it.
func (r *Replica) noRoom(err error) error {
	if errors.Is(err, sheep.ErrNoSpace) && r.overflow != nil && r.overflow() {
		return fmt.Errorf("%w: the disk is full, and other nodes take objects from it: %v", sheep.ErrAgain, err)
	}
	return err
}

// Incarnation returns the number of this life of the daemon.
func (r *Replica) Incarnation() sheep.Incarnation { return r.incarnation }

// Install makes e the epoch that requests must carry. It returns when every
// write admitted before has been applied or refused.
func (r *Replica) Install(e sheep.Epoch) {
	r.gate.Lock()
	defer r.gate.Unlock()
	r.epoch = e
}

// Ready returns when this node's copy, or its absence, is known to be current, or says
// why that has no end here. That may take until absent nodes are back.
func (r *Replica) Ready(ctx context.Context, ref sheep.Ref) error {
	switch {
	case r.verifier.UpToDate(ref):
	case ref.OnStale == sheep.StaleSync:
		return r.verifier.Verify(ctx, ref)
	case ref.OnStale == sheep.StaleReject:
		return r.verifier.Check(ctx, ref)
	}
	return nil
}

// Read fills p from offset off of this node's copy.
func (r *Replica) Read(ctx context.Context, ref sheep.Ref, p []byte, off uint32) error {
	r.throttle.served.Add(1)
	return r.admitted(ctx, ref, nil, func() error { return r.store.Read(ref.ID, ref.Size, p, off) })
}

// ReadAny is Read of a copy in any state: recovery asks for what is there.
func (r *Replica) ReadAny(ctx context.Context, ref sheep.Ref, p []byte, off uint32) error {
	return r.inEpoch(ctx, ref.Epoch, func() error {
		return r.noteBad(ref.ID, r.store.Read(ref.ID, ref.Size, p, off))
	})
}

// noteBad returns err. If that says that the copy cannot be read, nobody is to ask
// for it any more.
func (r *Replica) noteBad(id sheep.ObjectID, err error) error {
	if errors.Is(err, sheep.ErrIO) && r.store.Err() == nil {
		r.verifier.MarkBad(id)
	}
	return err
}

// Write applies w to this node's copy. When it returns nil the write is as
// durable as w asks.
func (r *Replica) Write(ctx context.Context, ref sheep.Ref, w *sheep.Write) error {
	commit, err := r.apply(ctx, ref, w)
	if err != nil {
		return r.noRoom(err)
	}
	return r.classifyError(ref, commit.Wait(ctx))
}

// StartWrite is Write that calls done instead of returning. It applies the
// write before it returns if nothing must be waited for; done may run on the
// caller's goroutine or another and must not block. It keeps w until done runs.
func (r *Replica) StartWrite(ctx context.Context, ref sheep.Ref, w *sheep.Write, done func(error)) {
	commit, now, err := r.writeNow(ctx, ref, w)
	switch {
	case !now:
		go func() { done(r.Write(ctx, ref, w)) }()
	case err != nil:
		done(r.noRoom(r.classifyError(ref, err)))
	case commit.Pending():
		commit.Notify(func(err error) { done(r.classifyError(ref, err)) })
	default:
		done(nil)
	}
}

// writeNow applies w if nothing must be waited for before, and reports whether
// that was so.
func (r *Replica) writeNow(ctx context.Context, ref sheep.Ref, w *sheep.Write) (commit store.Commit, now bool, err error) {
	if w.Create || ref.PeersHaveIt {
		return commit, false, nil
	}
	r.gate.RLock()
	defer r.gate.RUnlock()
	if ctx.Err() != nil {
		return commit, true, context.Cause(ctx) // see underGate
	}
	if err := r.admit(ref); err != nil {
		_, ahead := errors.AsType[*aheadError](err)
		return commit, !ahead && !errors.Is(err, errAhead), err
	}
	if !r.verifier.UpToDate(ref) {
		return commit, false, nil
	}
	r.throttle.served.Add(1)
	commit, err = r.store.Write(ref.ID, ref.Size, ref.Epoch, w)
	return commit, true, err
}

// Remove removes this node's copy, durably, and so that a node which is absent
// learns of it. If there is no copy it does the latter and returns
// sheep.ErrNoObject.
func (r *Replica) Remove(ctx context.Context, ref sheep.Ref) error {
	var commit store.Commit
	missing := false
	err := r.verifier.Replace(ref, func() error {
		return r.inEpoch(ctx, ref.Epoch, func() error {
			if err := r.checkGeneration(ref.ID, ref.Generation); err != nil {
				return err
			}
			var err error
			if ref.Trash != 0 {
				commit, err = r.store.Trash(ref.ID, ref.Epoch, ref.Trash, r.currentAs(ref))
			} else {
				commit, err = r.store.Remove(ref.ID, ref.Epoch)
			}
			if missing = errors.Is(err, sheep.ErrNoObject); missing {
				return nil // its absence is current from now on
			}
			return err
		})
	})
	if err == nil {
		err = commit.Wait(ctx)
	}
	if err == nil && missing {
		return fmt.Errorf("remove object %v: %w", ref.ID, sheep.ErrNoObject)
	}
	return r.classifyError(ref, err)
}

// currentAs returns the epoch of ref if this node's copy is known to be current, else 0.
func (r *Replica) currentAs(ref sheep.Ref) sheep.Epoch {
	if r.verifier.UpToDate(ref) {
		return ref.Epoch
	}
	return 0
}

// Keep puts the first ref.Size bytes of this node's copy of an inode into the trash, too.
func (r *Replica) Keep(ctx context.Context, ref sheep.Ref) error {
	var kept error
	whole := ref
	whole.Size = sheep.InodeSize
	err := r.admitted(ctx, whole, nil, func() error {
		kept = r.store.Keep(ref.ID, ref.Size, ref.Trash, ref.Epoch)
		return nil // that the trash has no room says nothing of the copy
	})
	return errors.Join(err, kept)
}

// Flush makes every deferred write to vdi that this node has answered durable.
// What this node may have lost of them when it started again, or others when
// they left, it has from another node by then: should that one be the next to
// fail, no older copy must pass for what was flushed.
func (r *Replica) Flush(ctx context.Context, e sheep.Epoch, vdi sheep.VDIID) error {
	if err := r.inEpoch(ctx, e, func() error { return nil }); err != nil {
		return err
	}
	if !r.verifier.AllUpToDate(e) {
		if err := r.verifyIntents(ctx, e, vdi); err != nil {
			return fmt.Errorf("flush VDI %v: %w", vdi, r.noRoom(err))
		}
	}
	for {
		err := r.store.Flush(ctx, vdi)
		bad := slices.DeleteFunc(r.store.BadObjects(), func(id sheep.ObjectID) bool { return id.VDI() != vdi })
		if !errors.Is(err, sheep.ErrIO) || len(bad) == 0 || r.store.Err() != nil {
			return r.classifyError(sheep.Ref{ID: sheep.InodeObject(vdi)}, err)
		}
		for _, id := range bad { // fetched from another node they are good, and durable
			r.verifier.MarkBad(id)
			err := r.verifier.Verify(ctx, sheep.Ref{ID: id, Epoch: e})
			if errors.Is(err, ErrNotHolder) { // until it is removed as surplus
				err = fmt.Errorf("%w: the surplus copy of object %v is bad", sheep.ErrIO, id)
			}
			if err != nil {
				return fmt.Errorf("flush VDI %v: %w", vdi, err)
			}
		}
	}
}

// verifyWidth is how many objects a flush has compared at a time. A comparison mostly
// waits for other nodes.
const verifyWidth = 8

// verifyIntents verifies the objects of vdi that this node has written lately.
func (r *Replica) verifyIntents(ctx context.Context, e sheep.Epoch, vdi sheep.VDIID) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(verifyWidth)
	for _, id := range append(r.store.Intents(), r.verifier.OwnIntents(vdi)...) {
		if id.VDI() != vdi {
			continue
		}
		group.Go(func() error {
			err := r.verifier.Verify(ctx, sheep.Ref{ID: id, Epoch: e})
			if errors.Is(err, ErrNotHolder) {
				return nil
			}
			return err
		})
	}
	return group.Wait()
}

// Recall says that a node replaces its copy of the object by that of another. It may have
// answered a change that the other has yet to get: whoever makes one makes it again.
func (r *Replica) Recall(id sheep.ObjectID) { r.recalls[id%256].Add(1) }

// Recalls returns a number that Recall changes. Recalls of other objects may change it, too.
func (r *Replica) Recalls(id sheep.ObjectID) uint32 { return r.recalls[id%256].Load() }

// States returns the states of the objects ids, in their order.
func (r *Replica) States(ctx context.Context, e sheep.Epoch, ids []sheep.ObjectID) ([]State, error) {
	states := make([]State, len(ids))
	busy := r.throttle.serves(time.Now())
	err := r.inEpoch(ctx, e, func() error {
		for i, id := range ids {
			states[i] = r.verifier.State(id)
			states[i].Busy = busy
		}
		return nil
	})
	return states, err
}

// List returns the ids of at most limit objects that this node stores, in
// order, from the id from on.
func (r *Replica) List(ctx context.Context, e sheep.Epoch, from sheep.ObjectID, limit int) ([]sheep.ObjectID, error) {
	var ids []sheep.ObjectID
	err := r.inEpoch(ctx, e, func() (err error) {
		ids, err = r.store.IDs(from)
		ids = ids[:min(len(ids), limit)]
		return err
	})
	return ids, err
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
		if errors.Is(err, sheep.ErrNoObject) && r.store.Vanished(id) {
			r.verifier.MarkBad(id)
		}
		return r.noteBad(id, err)
	})
	return sum, err
}

func (r *Replica) apply(ctx context.Context, ref sheep.Ref, w *sheep.Write) (commit store.Commit, err error) {
	write := func() error {
		commit, err = r.store.Write(ref.ID, ref.Size, ref.Epoch, w)
		return err
	}
	r.throttle.served.Add(1)
	if !w.Create {
		err = r.admitted(ctx, ref, w, write)
		return commit, err
	}
	err = r.verifier.Replace(ref, func() error {
		return r.inEpoch(ctx, ref.Epoch, func() error {
			if err := r.checkGeneration(ref.ID, ref.Generation); err != nil {
				return err
			}
			return write()
		})
	})
	return commit, r.classifyError(ref, err)
}

// admitted runs fn under the gate once the copy is up to date and ref admitted. If it
// is not, ref says what becomes of the request, which is w if it is a write.
func (r *Replica) admitted(ctx context.Context, ref sheep.Ref, w *sheep.Write, fn func() error) error {
	for {
		if err := r.Ready(ctx, ref); err != nil {
			return err
		}
		err := r.underGate(ctx, func() error {
			if err := r.admit(ref); err != nil {
				return err
			}
			switch {
			case r.verifier.UpToDate(ref):
				return r.classifyError(ref, fn())
			case ref.OnStale == sheep.StaleMarkDirty && w != nil && r.verifier.MarkDirty(ref, w.Off, w.Len()):
				return nil
			}
			return sheep.ErrStaleCopy
		})
		switch {
		case err == nil:
			return nil
		case errors.Is(err, errAhead):
			if err := r.epochs.WaitEpoch(ctx, ref.Epoch); err != nil {
				return err
			}
		case ref.PeersHaveIt && errors.Is(err, sheep.ErrNoObject):
			r.verifier.MarkBad(ref.ID)
			ref.PeersHaveIt = false // or it is elsewhere no more
		case !errors.Is(err, sheep.ErrStaleCopy):
			if err := r.catchUp(ctx, err); err != nil {
				return err
			}
		case ref.OnStale == sheep.StaleMarkDirty:
			ref.OnStale = sheep.StaleSync // there is nothing to be fetched, or it has just been
		}
	}
}

// classifyError turns an I/O error of the store into what becomes of it. If the store
// has failed as a whole this node must go, and the request be repeated without
// it; if only the object's file has, the copy is to be replaced by another. A
// change for which there was no room may have reached other copies.
func (r *Replica) classifyError(ref sheep.Ref, err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, sheep.ErrNoSpace):
		r.verifier.MarkUnverified(ref.ID)
		return err
	case !errors.Is(err, sheep.ErrIO):
		return err
	}
	if cause := r.store.Err(); cause != nil {
		r.failed(cause)
		return fmt.Errorf("%w: the store of this node has failed: %v", sheep.ErrNetwork, err)
	}
	r.verifier.MarkBad(ref.ID)
	return fmt.Errorf("%w: %v", sheep.ErrStaleCopy, err)
}

// inEpoch runs fn under the gate once this node is at epoch e.
func (r *Replica) inEpoch(ctx context.Context, e sheep.Epoch, fn func() error) error {
	for {
		err := r.underGate(ctx, func() error {
			if err := r.checkEpoch(e); err != nil {
				return err
			}
			return fn()
		})
		switch {
		case err == nil:
			return nil
		case errors.Is(err, errAhead):
			err = r.epochs.WaitEpoch(ctx, e)
		default:
			err = r.catchUp(ctx, err)
		}
		if err != nil {
			return err
		}
	}
}

// underGate runs fn, unless nobody waits for the request any more: its sender may have
// repeated it, and changed the object since.
func (r *Replica) underGate(ctx context.Context, fn func() error) error {
	r.gate.RLock()
	defer r.gate.RUnlock()
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return fn()
}

// admit checks epoch and generation. The caller holds the gate.
func (r *Replica) admit(ref sheep.Ref) error {
	if err := r.checkEpoch(ref.Epoch); err != nil {
		return err
	}
	if ref.Unowned {
		return r.checkUnowned(ref.ID.VDI())
	}
	return r.checkGeneration(ref.ID, ref.Generation)
}

func (r *Replica) checkEpoch(e sheep.Epoch) error {
	switch {
	case e == r.epoch:
		return nil
	case int32(e-r.epoch) > 0:
		return errAhead
	}
	return &sheep.StaleEpochError{Sent: e, Current: r.epoch}
}
