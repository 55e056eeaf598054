package fanout_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"sheepdog/sheep"
	"sheepdog/sheep/base/inflight"
)

func TestTheInFlightTableNamesTheSlowHolder(t *testing.T) {
	for op, request := range map[string]func(inflight.Tracker, context.Context) error{
		"write": func(d inflight.Tracker, ctx context.Context) error {
			return d.Write(ctx, ref, &sheep.Write{Data: []byte("a")})
		},
		"flush": func(d inflight.Tracker, ctx context.Context) error { return d.Flush(ctx, vid) },
	} {
		t.Run(op, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFleet(t, 3).withObject()
				table := inflight.NewTable(inflight.Config{})
				slow := f.nodes[1]
				f.set(slow, func(s *storage) { s.hold = make(chan struct{}) })
				done := make(chan error, 1)
				go func() { done <- request(table.Track(f.Fanout), t.Context()) }()
				deliver()
				rs := table.Slow(0)
				if len(rs) != 1 || rs[0].State != inflight.Peers || rs[0].Epoch != 1 || len(rs[0].Nodes) != 1 || rs[0].Nodes[0] != slow.node {
					t.Errorf("in flight: %+v, want it to wait for %v in epoch 1", rs, slow.node)
				}
				close(slow.hold)
				if err := <-done; err != nil {
					t.Error(err)
				}
			})
		})
	}
}

// A write that waits for the cluster to serve has not begun: it ends with whoever
// waits for it. One that copies may have does not.
func TestOnlyWhatHasNotBegunEndsWithItsCaller(t *testing.T) {
	gone := errors.New("the caller has gone")
	for _, begun := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			f := newFleet(t, 3).withObject()
			table := inflight.NewTable(inflight.Config{})
			if begun {
				f.set(f.nodes[1], func(s *storage) { s.fail = sheep.ErrNetwork })
			} else {
				f.gateway.Crash()
				f.leave(f.nodes...)
				f.gateway.Start() // it waits for the others
				f.Fanout = f.gateway.Parts().Fanout
			}
			caller, leave := context.WithCancelCause(t.Context())
			done := make(chan error, 1)
			go func() {
				ref := ref
				ref.Caller = &sheep.Caller{Present: caller}
				done <- table.Track(f.Fanout).Write(t.Context(), ref, &sheep.Write{Data: []byte("a")})
			}()
			deliver()
			if rs := table.Slow(0); len(rs) != 1 || rs[0].State != inflight.Epoch || rs[0].Reason == nil {
				t.Errorf("begun %v: in flight %+v", begun, rs)
			}
			leave(gone)
			deliver()
			select {
			case err := <-done:
				if begun || !errors.Is(err, gone) {
					t.Errorf("begun %v: it ended with %v", begun, err)
				}
				return
			default:
			}
			if !begun {
				t.Error("it goes on though it has not begun")
			}
			f.set(f.nodes[1], func(s *storage) { s.fail = nil })
			if err := <-done; err != nil {
				t.Error(err)
			}
		})
	}
}
