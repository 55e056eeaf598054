package fanout

import (
	"context"
	"errors"
	"fmt"
	"time"

	"sheepdog/gateway/inflight"
	"sheepdog/sheep"
)

// Waits between tries against nodes that do not answer, unless the membership
// changes before.
const (
	firstWait = 10 * time.Millisecond
	lastWait  = time.Second
)

// retry calls try with the current view until it succeeds or fails for a
// reason that the next epoch cannot cure. It refreshes the epoch between the
// calls, never the generation. It is the only loop that does. Before the first call
// it ends with whoever waits for the request.
func (f *Fanout) retry(ctx context.Context, op string, ref sheep.Ref, try func(*nodes) error) error {
	wait, begun := firstWait, false
	for {
		changed := f.cluster.Changed()
		v := f.nodes()
		err := v.Serving()
		switch {
		case err == nil:
			begun = true
			err = try(v)
		case errors.Is(err, sheep.ErrShutdown), errors.Is(err, sheep.ErrKilled):
			return fmt.Errorf("%s object %v: %w", op, ref.ID, err) // this node ends: nothing will cure that
		}
		if !sheep.NextEpoch.MayCure(err) {
			return err
		}
		if f.cluster.View() != v.View {
			continue // already cured, perhaps
		}
		f.log.Debug("waiting for the next epoch", "op", op, "oid", ref.ID, "epoch", v.Epoch, "err", err)
		inflight.Of(ctx).Waits(inflight.Epoch, v.Epoch, err)
		patient := ctx
		if !begun {
			patient = ref.Caller.Waiting(ctx)
		}
		timer := time.NewTimer(wait)
		select {
		case <-changed:
		case <-timer.C:
			wait = min(2*wait, lastWait)
		case <-patient.Done():
		}
		timer.Stop()
		if patient.Err() != nil { // which matters more than the reason to wait
			return fmt.Errorf("%s object %v in epoch %d: %w: %v", op, ref.ID, v.Epoch, context.Cause(patient), err)
		}
	}
}

func worst(errs []error) (err error) {
	for _, e := range errs {
		err = sheep.Worse(err, e)
	}
	return err
}
