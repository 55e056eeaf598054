package wait_test

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/sheep/base/wait"
)

func TestPausesDoubleUnlessAnEventEndsThem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, event := wait.Backoff{First: 2, Max: 10}, make(chan struct{}, 1)
		var got []time.Duration
		for i := range 7 {
			switch i {
			case 1:
				wait.Signal(event)
				wait.Signal(event)
			case 6:
				b.Reset()
			}
			start := time.Now()
			if err := b.SleepUntil(t.Context(), event); err != nil {
				t.Fatal(err)
			}
			got = append(got, time.Since(start))
		}
		if want := []time.Duration{2, 0, 4, 8, 10, 10, 2}; !slices.Equal(got, want) {
			t.Errorf("got the pauses %v, want %v", got, want)
		}
	})
}

func TestAPauseEndsWithTheCauseOfItsContext(t *testing.T) {
	cause := errors.New("enough")
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(cause)
	b := wait.Backoff{First: time.Hour, Max: time.Hour}
	for _, err := range []error{wait.Sleep(ctx, time.Hour), b.Sleep(ctx)} {
		if err != cause {
			t.Errorf("got %v, want %v", err, cause)
		}
	}
}

func TestEachStartsNothingAfterAnError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		failure := errors.New("failure")
		var ended atomic.Int32
		err := wait.Each([]int{2, 1, 2, 2, 2}, 3, func(n int) error {
			time.Sleep(time.Duration(n)) // simulated
			if ended.Add(1); n == 1 {
				return failure
			}
			return nil
		})
		if !errors.Is(err, failure) || ended.Load() != 3 {
			t.Errorf("got %v after %d calls, want %v after 3", err, ended.Load(), failure)
		}
	})
}
