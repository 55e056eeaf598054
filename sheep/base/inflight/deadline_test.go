package inflight_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/base/inflight"
)

const deadline = 5 * time.Second

// limited returns a tracker to next whose clients wait for so long, and what is
// logged.
func limited(t *testing.T, next link) (*inflight.Table, inflight.Tracker, *bytes.Buffer) {
	var log bytes.Buffer
	table := inflight.NewTable(inflight.Config{
		Deadline: func(sheep.VDIID) time.Duration { return deadline },
		Log:      slog.New(slog.NewTextHandler(&log, nil)),
	})
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- table.Run(ctx) }()
	t.Cleanup(func() { cancel(); <-done })
	return table, table.Track(next), &log
}

// What has not begun is given up with its client.
func TestARequestThatWaitsEndsAtItsDeadline(t *testing.T) {
	for op := range requests(inflight.Tracker{}) {
		t.Run(op, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				table, tracker, log := limited(t, link{func(ctx context.Context, by *sheep.Caller, _ []byte) error {
					inflight.Of(ctx).AsksOwner(nodes[2])
					caller := by.Waiting(ctx)
					<-caller.Done()
					return context.Cause(caller)
				}})
				begin := time.Now()
				err := requests(tracker)[op](t.Context(), ref)
				took := time.Since(begin)
				e, ok := errors.AsType[*inflight.DeadlineError](err)
				if !ok || !errors.Is(err, sheep.ErrIO) || e.Status.State != inflight.Owner {
					t.Errorf("got %v", err)
				}
				if took < deadline || took > deadline+time.Second {
					t.Errorf("it took %v", took)
				}
				synctest.Wait()
				if left := table.Slow(0); len(left) != 0 {
					t.Errorf("still there: %+v", left)
				}
				for _, want := range []string{"7c2b25", "10.0.0.3:7000", "op=" + op, "10.0.0.9:1234"} {
					if strings.Count(log.String(), "\n") != 1 || !strings.Contains(log.String(), want) {
						t.Errorf("the log has not one line with %q:\n%s", want, log)
					}
				}
			})
		})
	}
}

// What copies may have taken in part goes on, with the bytes that were to be
// written, and nothing of the caller.
func TestAWriteThatHasBegunOutlivesItsDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		release, written := make(chan struct{}), make(chan string, 1)
		table, tracker, _ := limited(t, link{func(ctx context.Context, _ *sheep.Caller, data []byte) error {
			round := inflight.Of(ctx).Asks(7, nodes, []int{0, 1}, 0)
			inflight.Of(ctx).Answered(round, 0)
			<-release
			written <- fmt.Sprint(string(data), ctx.Err())
			return nil
		}})
		data := []byte("as it was")
		err := tracker.Write(t.Context(), ref, &sheep.Write{Data: data})
		if want := "write object 007c2b2500000003: timed out after 5s, waiting for: peer 10.0.0.2:7000 in epoch 7"; err == nil || err.Error() != want {
			t.Errorf("got %v, want %v", err, want)
		}
		copy(data, "used again")
		if on := table.Slow(deadline); len(on) != 1 || !on[0].GivenUp {
			t.Errorf("in flight: %+v", on)
		}
		close(release)
		if got := <-written; got != "as it was<nil>" {
			t.Errorf("written %q", got)
		}
		synctest.Wait()
		if left := table.Slow(0); len(left) != 0 {
			t.Errorf("still there: %+v", left)
		}
	})
}

func TestWhatEndsInTimeHasItsOwnOutcome(t *testing.T) {
	for op := range requests(inflight.Tracker{}) {
		for _, want := range []error{nil, sheep.ErrNoObject} {
			synctest.Test(t, func(t *testing.T) {
				_, tracker, log := limited(t, link{func(context.Context, *sheep.Caller, []byte) error {
					time.Sleep(deadline - time.Millisecond)
					return want
				}})
				if err := requests(tracker)[op](t.Context(), ref); !errors.Is(err, want) || log.Len() > 0 {
					t.Errorf("%s: got %v, want %v; logged %s", op, err, want, log)
				}
			})
		}
	}
}

func TestWhoHasNoClientHasNoDeadline(t *testing.T) {
	for op := range requests(inflight.Tracker{}) {
		synctest.Test(t, func(t *testing.T) {
			_, tracker, _ := limited(t, link{func(ctx context.Context, _ *sheep.Caller, _ []byte) error {
				time.Sleep(time.Hour)
				return ctx.Err()
			}})
			if err := requests(tracker)[op](t.Context(), sheep.Ref{ID: ref.ID}); err != nil {
				t.Errorf("%s: %v", op, err)
			}
		})
	}
}

// The client has had an error for its first write, so its second one must be the last.
func TestNoChangeOvertakesOneThatWasGivenUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var done []byte
		_, tracker, _ := limited(t, link{func(_ context.Context, _ *sheep.Caller, p []byte) error {
			if p[0] == '1' {
				time.Sleep(deadline + time.Second)
			}
			done = append(done, p...)
			return nil
		}})
		if err := tracker.Write(t.Context(), ref, &sheep.Write{Data: []byte("1")}); !errors.Is(err, sheep.ErrIO) {
			t.Errorf("got %v, want %v", err, sheep.ErrIO)
		}
		if err := tracker.Write(t.Context(), ref, &sheep.Write{Data: []byte("2")}); err != nil || string(done) != "12" {
			t.Errorf("got %v and the order %q, want the writes in order", err, done)
		}
	})
}

// A client that does not stop trying must not fill the memory with writes that
// go on without it.
func TestWritesThatWereGivenUpAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		release := make(chan struct{})
		_, tracker, _ := limited(t, link{func(context.Context, *sheep.Caller, []byte) error { <-release; return nil }})
		write := func(id sheep.ObjectID) time.Duration {
			begin := time.Now()
			if err := tracker.Write(t.Context(), sheep.Ref{ID: id, Caller: ref.Caller}, &sheep.Write{Data: make([]byte, 8<<20)}); !errors.Is(err, sheep.ErrIO) {
				t.Errorf("got %v", err)
			}
			return time.Since(begin)
		}
		for i := range sheep.ObjectID(8) {
			if d := write(ref.ID + i); d < deadline {
				t.Fatalf("given up after %v", d)
			}
		}
		if d := write(ref.ID); d != 0 {
			t.Errorf("one more than there is room for waited %v", d)
		}
		if d := write(sheep.DataObject(1, 1)); d < deadline {
			t.Errorf("one to another VDI was given up after %v", d)
		}
		close(release)
		synctest.Wait()
		if err := tracker.Write(t.Context(), ref, new(sheep.Write)); err != nil {
			t.Errorf("when all is done: %v", err)
		}
	})
}
