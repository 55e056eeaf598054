package fanout

import (
	"context"
	"errors"
	"fmt"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/base/inflight"
	"sheepdog/sheep/base/wait"
)

// The wait between two tries doubles from firstWait to lastWait. A new view ends it early.
const (
	firstWait = 10 * time.Millisecond
	lastWait  = time.Second
)

// retry is the epoch loop. It calls try with the current view until try succeeds, or fails
// with an error that no later epoch can cure. It never refreshes the generation.
//
// Until the first try, the request ends when its client leaves. Afterwards only ctx ends
// it, because some holders may have the change already.
func (f *Fanout) retry(ctx context.Context, op string, ref sheep.Ref, try func(*nodes) error) error {
	pauses, begun := wait.Backoff{First: firstWait, Max: lastWait}, false
	for {
		changed := f.cluster.Changed()
		v := f.nodes()
		err := v.Serving()
		switch {
		case err == nil:
			begun = true
			err = try(v)
		case errors.Is(err, sheep.ErrShutdown), errors.Is(err, sheep.ErrKilled):
			return fmt.Errorf("%s object %v: %w", op, ref.ID, err) // this node is stopping
		}
		if !sheep.NextEpoch.MayCure(err) {
			return err
		}
		if f.cluster.View() != v.View {
			continue // a newer view is there already
		}
		f.log.Debug("waiting for the next epoch", "op", op, "oid", ref.ID, "epoch", v.Epoch, "err", err)
		inflight.Of(ctx).Waits(inflight.Epoch, v.Epoch, err)
		waiting := ctx
		if !begun {
			waiting = ref.Caller.Waiting(ctx)
		}
		if cause := pauses.SleepUntil(waiting, changed); cause != nil {
			return fmt.Errorf("%s object %v in epoch %d: %w: %v", op, ref.ID, v.Epoch, cause, err)
		}
	}
}

func worst(errs []error) (err error) {
	for _, e := range errs {
		err = sheep.Worse(err, e)
	}
	return err
}
