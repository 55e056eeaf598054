package inflight_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/gateway/inflight"
	"sheepdog/sheep"
)

const (
	moment = 300 * time.Millisecond
	long   = time.Minute
)

// receive has a client make a change that takes d, and returns when the answer came.
func receive(t *testing.T, table *inflight.Table, by *sheep.Caller, vdi sheep.VDIID, d time.Duration) time.Duration {
	begin := time.Now()
	if err := table.Receive(t.Context(), by, vdi, func() error { return sleep(t.Context(), d) }); err != nil && t.Context().Err() == nil {
		t.Error(err)
	}
	return time.Since(begin)
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func newClient() *sheep.Caller { return new(sheep.NewCaller(sheep.Client{})) }

var names = map[sheep.VDIID]string{0: "disk", 1: "disk", 2: "", 7: "other"}

// twoNodes returns the tables of two nodes that settle each other.
func twoNodes() (tables [2]*inflight.Table) {
	for i := range tables {
		tables[i] = inflight.NewTable(inflight.Config{Name: func(v sheep.VDIID) string { return names[v] }, SettleOthers: func(ctx context.Context, vdi sheep.VDIID) error {
			return tables[1-i].Settle(ctx, vdi)
		}})
	}
	return tables
}

func TestANewClientIsAnsweredAfterOlderChanges(t *testing.T) {
	for _, tt := range []struct {
		name           string
		node           int // of the older change; the client is at node 0
		vdi            sheep.VDIID
		sameConnection bool
		older, own     time.Duration // how long the changes take
		want           time.Duration
	}{
		{name: "at another node", node: 1, older: moment, want: moment},
		{name: "at this node", older: moment, want: moment},
		{name: "of a former head", node: 1, vdi: 1, older: moment, want: moment},
		{name: "of a deleted snapshot", node: 1, vdi: 2, older: moment, want: moment},
		{name: "of another disk", node: 1, vdi: 7, older: moment},
		{name: "of the same connection", sameConnection: true, older: moment},
		{name: "stuck at another node", node: 1, older: long, want: 1100 * time.Millisecond},
		{name: "stuck at this node", older: long, want: sheep.GiveUpAfter},
		{name: "as slow as the client's own", older: long + moment, own: long, want: long + moment},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				tables, client, other := twoNodes(), newClient(), newClient()
				if tt.sameConnection {
					other = client
				}
				go receive(t, tables[tt.node], other, tt.vdi, tt.older)
				synctest.Wait()
				if got := receive(t, tables[0], client, 0, tt.own); got != tt.want {
					t.Errorf("answered after %v, want %v", got, tt.want)
				}
			})
		})
	}
}

func TestOnlyANewOrIdleClientWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table, client := inflight.NewTable(inflight.Config{SettleOthers: func(ctx context.Context, _ sheep.VDIID) error {
			return sleep(ctx, moment)
		}}), newClient()
		for _, step := range []struct{ idle, want time.Duration }{{0, moment}, {moment, 0}, {2 * moment, 0}, {sheep.GiveUpAfter, moment}} {
			time.Sleep(step.idle)
			if got := receive(t, table, client, 0, 0); got != step.want {
				t.Errorf("idle for %v: answered after %v, want %v", step.idle, got, step.want)
			}
		}
	})
}

func TestNewClientsDoNotWaitForEachOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tables, took := twoNodes(), make(chan time.Duration)
		for i := range 4 {
			go func() { took <- receive(t, tables[i%2], newClient(), 0, moment) }()
		}
		for range 4 {
			if got := <-took; got != moment {
				t.Errorf("answered after %v, want %v", got, moment)
			}
		}
	})
}

// An unreachable node may still reach the owner.
func TestAnUnreachableNodeHoldsOneSuccessAndNoError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table := inflight.NewTable(inflight.Config{SettleOthers: func(context.Context, sheep.VDIID) error { return sheep.ErrNetwork }})
		client, begin := newClient(), time.Now()
		if err := table.Receive(t.Context(), client, 0, func() error { return sheep.ErrIO }); !errors.Is(err, sheep.ErrIO) || time.Since(begin) != 0 {
			t.Errorf("got %v after %v", err, time.Since(begin))
		}
		if got := receive(t, table, client, 0, 0); got <= sheep.GiveUpAfter {
			t.Errorf("answered after %v, before the owner refuses old changes", got)
		}
		if got := receive(t, table, client, 0, 0); got != 0 {
			t.Errorf("the next change was held for %v", got)
		}
	})
}

// afterPause returns the table of a process that has just been stopped for d.
func afterPause(t *testing.T, d time.Duration) *inflight.Table {
	table := inflight.NewTable(inflight.Config{})
	ticking, stop := context.WithCancel(t.Context())
	stop()
	if err := table.Run(ticking); err != nil { // it ticks once
		t.Fatal(err)
	}
	time.Sleep(d)
	return table
}

func TestNoRequestIsOlderThanItsHandshake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stopped := time.Now()
		var arrived time.Time
		tracker := afterPause(t, long).Track(link{func(_ context.Context, by *sheep.Caller, _ []byte) error {
			arrived = by.Origin.Arrived
			return nil
		}})
		for greeted, want := range map[time.Time]time.Time{{}: stopped, time.Now(): time.Now()} {
			for _, read := range []time.Time{{}, time.Now()} {
				err := tracker.Write(t.Context(), sheep.Ref{Caller: &sheep.Caller{Greeted: greeted}}, &sheep.Write{Arrived: read})
				if err != nil || !arrived.Equal(want) {
					t.Errorf("greeted at %v: arrived at %v, want %v; %v", greeted, arrived, want, err)
				}
			}
		}
	})
}

func TestANodeThatWasStoppedSettlesWhatIsInItsSockets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table := afterPause(t, 2*moment)
		time.AfterFunc(time.Millisecond, func() { receive(t, table, newClient(), 0, 2*moment) })
		begin := time.Now()
		if err := table.Settle(t.Context(), 0); err != nil || time.Since(begin) < 2*moment {
			t.Errorf("settled after %v: %v", time.Since(begin), err)
		}
	})
}
