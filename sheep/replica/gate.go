package replica

import (
	"context"
	"errors"
	"fmt"

	"sheepdog/sheep"
)

// errAhead says that a request carries an epoch or a generation that this node does not know
// yet. Its sender has applied an entry of the cluster log before this node.
var errAhead = errors.New("request is ahead of this node")

// Install makes e the epoch that requests must carry. It returns when every
// write admitted before has been applied or refused.
func (r *Replica) Install(e sheep.Epoch) {
	r.gate.Lock()
	defer r.gate.Unlock()
	r.epoch = e
}

// Close refuses all later requests, as a node does that has left. It returns the last epoch when
// every write admitted before has been applied or refused.
func (r *Replica) Close() sheep.Epoch {
	r.gate.Lock()
	defer r.gate.Unlock()
	r.closed = true
	return r.epoch
}

var errClosed = fmt.Errorf("%w: the node is leaving the cluster", sheep.ErrNetwork)

// Admit runs fn under the gate, so no epoch is installed while fn runs. First it waits until
// this node knows the epoch and the generation of ref. It refuses an older epoch with a
// *sheep.StaleEpochError. It refuses an older generation, or an Unowned read of a VDI that
// has an owner, with sheep.ErrStaleOwner. It ignores the state of the copy.
//
// fn must not wait for other nodes or enter the gate again.
func (r *Replica) Admit(ctx context.Context, ref sheep.Ref, fn func() error) error {
	for {
		decided, err := r.TryAdmit(ctx, ref, fn)
		if decided {
			return err
		}
		if err := r.awaitLog(ctx, ref); err != nil {
			return err
		}
	}
}

// TryAdmit is Admit that never waits for the cluster log. If ref is ahead of this node,
// it returns false and nil without running fn.
func (r *Replica) TryAdmit(ctx context.Context, ref sheep.Ref, fn func() error) (decided bool, err error) {
	r.gate.RLock()
	defer r.gate.RUnlock()
	switch err := r.check(ctx, ref); {
	case err == nil:
		return true, fn()
	case errors.Is(err, errAhead):
		return false, nil
	default:
		return true, err
	}
}

// inEpoch is Admit for requests that carry only an epoch.
func (r *Replica) inEpoch(ctx context.Context, e sheep.Epoch, fn func() error) error {
	return r.Admit(ctx, sheep.Ref{Epoch: e}, fn)
}

// check returns nil if the request may reach the store. The caller holds the gate.
func (r *Replica) check(ctx context.Context, ref sheep.Ref) error {
	switch {
	case ctx.Err() != nil:
		// The sender may have repeated the request, and changed the object since.
		return context.Cause(ctx)
	case r.closed:
		return errClosed
	case int32(ref.Epoch-r.epoch) > 0:
		return errAhead
	case ref.Epoch != r.epoch:
		return &sheep.StaleEpochError{Sent: ref.Epoch, Current: r.epoch}
	case ref.Unowned:
		return r.checkUnowned(ref.ID.VDI())
	}
	return r.checkGeneration(ref.ID, ref.Generation)
}

// awaitLog waits for the log entry that a request was ahead of: that of its epoch, or else
// that of its generation.
func (r *Replica) awaitLog(ctx context.Context, ref sheep.Ref) error {
	if !r.behind(ref.Epoch) {
		return r.awaitGeneration(ctx, ref.ID.VDI(), ref.Generation)
	}
	if err := r.epochs.WaitEpoch(ctx, ref.Epoch); err != nil || !r.behind(ref.Epoch) {
		return err
	}
	// A node that joins a waiting cluster knows the last epoch, but never serves in it.
	return fmt.Errorf("request of epoch %d: %w", ref.Epoch, sheep.ErrWaitForJoin)
}

func (r *Replica) behind(e sheep.Epoch) bool {
	r.gate.RLock()
	defer r.gate.RUnlock()
	return int32(e-r.epoch) > 0
}

// Classify turns an error of the store into the answer to a change of the object, and
// records what it means for the copy:
//
//   - The whole store has failed: the node stops, and the answer is sheep.ErrNetwork.
//   - The object's file has failed: the copy is bad, and the answer is sheep.ErrStaleCopy.
//   - The disk is full: the copy is unverified, because other copies may have the change.
//     The answer is sheep.ErrAgain if other nodes are about to take objects from this one.
//
// Other errors and nil pass unchanged.
func (r *Replica) Classify(ref sheep.Ref, err error) error {
	return r.retryIfFull(r.classifyError(ref.ID, err))
}

// classifyError is Classify that leaves sheep.ErrNoSpace as it is.
func (r *Replica) classifyError(id sheep.ObjectID, err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, sheep.ErrNoSpace):
		r.copies.MarkRefused(id)
		return err
	case !errors.Is(err, sheep.ErrIO):
		return err
	}
	if cause := r.store.Err(); cause != nil {
		r.failed(cause)
		return fmt.Errorf("%w: the store of this node has failed: %v", sheep.ErrNetwork, err)
	}
	r.copies.MarkBad(id)
	return fmt.Errorf("%w: %v", sheep.ErrStaleCopy, err)
}

// retryIfFull turns sheep.ErrNoSpace into sheep.ErrAgain if this node is about to hold
// fewer objects.
func (r *Replica) retryIfFull(err error) error {
	if errors.Is(err, sheep.ErrNoSpace) && r.overflow != nil && r.overflow() {
		return fmt.Errorf("%w: the drive is full, and other nodes take objects from it: %v", sheep.ErrAgain, err)
	}
	return err
}
