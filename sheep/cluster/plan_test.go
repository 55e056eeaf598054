package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/cluster/clustertest"
)

func TestPlanIsExecutedByItsProposer(t *testing.T) {
	var l clustertest.Log
	nodes := form(t, &l, 2)
	own, err := nodes[1].Owners().Own(t.Context(), 5)
	must(t, err)
	vdi := sheep.VDI{ID: 5, Name: "disk", Policy: sheep.Replicated(2), BlockShift: 22}
	nodes[0].execute = func(ctx context.Context, turn *cluster.Turn) ([]byte, []sheep.VDIChange, error) {
		if turn.Kind != 3 || string(turn.Payload) != "payload" || turn.Retry {
			t.Errorf("the turn is %+v", turn)
		}
		must(t, turn.Freeze(ctx, 5, 6))
		o, _ := nodes[0].Owners().Owner(5)
		if o.Owner != 1 || o.Draining || !o.Plan || o.Generation != turn.Generation(5) || o.Generation <= own.Generation {
			t.Errorf("frozen VDI is owned as %v", o)
		}
		return []byte("result"), []sheep.VDIChange{{VDI: vdi}}, nil
	}
	got, err := nodes[0].Plans().Plan(t.Context(), sheep.Scope{}, 3, []byte("payload"))
	if string(got) != "result" || err != nil {
		t.Fatalf("Plan returned %q, %v", got, err)
	}
	must(t, nodes[1].Sync(t.Context()))
	if v, ok := nodes[1].VDI(5); !ok || v != vdi {
		t.Errorf("the other node knows %+v", v)
	}
	if o, ok := nodes[1].Owners().Owner(5); ok {
		t.Errorf("after the plan the owner is %v", o)
	}
}

func TestPlanReturnsTheErrorOfItsExecutor(t *testing.T) {
	var l clustertest.Log
	n := form(t, &l, 1)[0]
	n.execute = func(context.Context, *cluster.Turn) ([]byte, []sheep.VDIChange, error) {
		return []byte("anyway"), nil, fmt.Errorf("create: %w", sheep.ErrFullVDI)
	}
	if got, err := n.Plans().Plan(t.Context(), sheep.Scope{}, 1, nil); !errors.Is(err, sheep.ErrFullVDI) || string(got) != "anyway" {
		t.Errorf("Plan returned %q, %v", got, err)
	}
}

// TestPlanGoesOnWhenTheLeaseIsBack: a part of it may be done, and only a plan that ends well
// says so.
func TestPlanGoesOnWhenTheLeaseIsBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l clustertest.Log
		n := form(t, &l, 1)[0]
		var turns []bool
		n.execute = func(_ context.Context, turn *cluster.Turn) ([]byte, []sheep.VDIChange, error) {
			if turns = append(turns, turn.Retry); len(turns) < 3 {
				return nil, nil, fmt.Errorf("write: %w: the lease has run out", sheep.ErrCluster)
			}
			return []byte("result"), nil, nil
		}
		got, err := n.Plans().Plan(t.Context(), sheep.Scope{}, 1, nil)
		if string(got) != "result" || err != nil || !slices.Equal(turns, []bool{false, true, true}) {
			t.Errorf("Plan returned %q, %v after the turns %v", got, err, turns)
		}
	})
}

func TestPlanWhoseEndIsRefusedEndsAllTheSame(t *testing.T) {
	var l clustertest.Log
	n := form(t, &l, 1)[0]
	n.execute = func(context.Context, *cluster.Turn) ([]byte, []sheep.VDIChange, error) {
		return nil, []sheep.VDIChange{{VDI: sheep.VDI{ID: 1 << 25}}}, nil
	}
	for range 2 {
		if _, err := n.Plans().Plan(t.Context(), sheep.Scope{}, 1, nil); !errors.Is(err, sheep.ErrInvalid) {
			t.Errorf("Plan returned %v", err)
		}
	}
	n.execute = func(context.Context, *cluster.Turn) ([]byte, []sheep.VDIChange, error) {
		return make([]byte, cluster.MaxMessage), nil, nil
	}
	if _, err := n.Plans().Plan(t.Context(), sheep.Scope{}, 1, nil); !errors.Is(err, sheep.ErrInvalid) {
		t.Errorf("Plan with a result that is too long returned %v", err)
	}
}

func TestPlansRunOneAtATime(t *testing.T) {
	var l clustertest.Log
	nodes := form(t, &l, 3)
	var running, most, count int
	var mu sync.Mutex
	execute := func(context.Context, *cluster.Turn) ([]byte, []sheep.VDIChange, error) {
		mu.Lock()
		running++
		count++
		most = max(most, running)
		mu.Unlock()
		time.Sleep(100 * time.Microsecond)
		mu.Lock()
		running--
		mu.Unlock()
		return nil, nil, nil
	}
	var wg sync.WaitGroup
	for _, n := range nodes {
		n.execute = execute
	}
	for _, n := range nodes {
		for range 20 {
			wg.Go(func() {
				if _, err := n.Plans().Plan(t.Context(), sheep.Scope{}, 1, nil); err != nil {
					t.Error(err)
				}
			})
		}
	}
	wg.Wait()
	if most != 1 || count != 60 {
		t.Errorf("%d plans ran, %d at once", count, most)
	}
}

func TestPlanOfADeadNodeIsFinishedByAnother(t *testing.T) {
	var l clustertest.Log
	nodes := form(t, &l, 2)
	begun := make(chan struct{})
	ended := make(chan error, 1)
	nodes[1].execute = func(ctx context.Context, turn *cluster.Turn) ([]byte, []sheep.VDIChange, error) {
		must(t, turn.Freeze(ctx, 9))
		close(begun)
		<-ctx.Done()
		ended <- turn.Freeze(context.WithoutCancel(ctx), 10)
		return nil, nil, ctx.Err()
	}
	finished := make(chan *cluster.Turn, 1)
	nodes[0].execute = func(ctx context.Context, turn *cluster.Turn) ([]byte, []sheep.VDIChange, error) {
		o, _ := nodes[0].Owners().Owner(9)
		if o.Owner != 1 || !o.Plan {
			t.Errorf("what the dead node froze is owned as %v", o)
		}
		finished <- turn
		return nil, nil, nil
	}
	go nodes[1].Plans().Plan(t.Context(), sheep.Scope{}, 8, nil)
	<-begun
	l.Expel(2, "dead")
	if got := <-finished; got.Kind != 8 || !got.Retry {
		t.Errorf("the other node was given the turn %d %d %t", got.Index, got.Kind, got.Retry)
	}
	if err := <-ended; err == nil {
		t.Error("the node that lost its turn could freeze a VDI")
	}
	if _, err := nodes[0].Owners().WaitOwner(t.Context(), 9, func(o cluster.Ownership) bool { return o.Owner == 0 }); err != nil {
		t.Error(err)
	}
}

// All nodes die and come back, and the log has that as one step, in which the turn passes
// to a node that is no member before the end of the step.
func TestPlanIsFinishedByNodesThatReturnInOneStep(t *testing.T) {
	var l clustertest.Log
	nodes := form(t, &l, 2)
	begun := make(chan struct{})
	nodes[0].execute = func(ctx context.Context, _ *cluster.Turn) ([]byte, []sheep.VDIChange, error) {
		close(begun)
		<-ctx.Done()
		return nil, nil, ctx.Err()
	}
	go nodes[0].Plans().Plan(t.Context(), sheep.Scope{}, 8, nil)
	<-begun
	finished := make(chan *cluster.Turn, 1)
	again := func(i int) {
		cfg := config(&l, i)
		cfg.Incarnation += 10
		v := nodes[0].View()
		cfg.History = cluster.History{Epoch: v.Epoch, Nodes: v.Nodes, Time: v.EpochTime, Settings: v.Settings}
		runAs(t, cfg, &node{execute: func(_ context.Context, turn *cluster.Turn) ([]byte, []sheep.VDIChange, error) {
			finished <- turn
			return nil, nil, nil
		}})
	}
	l.Step(true)
	l.Expel(2, "dead")
	before := len(l.Entries())
	again(2)
	l.Await(before + 1)
	l.Expel(1, "dead")
	l.Step(false)
	again(1)
	if got := <-finished; got.Kind != 8 || !got.Retry {
		t.Errorf("who returned was given the turn %d %d %t", got.Index, got.Kind, got.Retry)
	}
}

func TestFreezeWaitsForTheDrain(t *testing.T) {
	var l clustertest.Log
	nodes := form(t, &l, 2)
	nodes[1].drains = false
	own, err := nodes[1].Owners().Own(t.Context(), 5)
	must(t, err)
	nodes[0].execute = func(ctx context.Context, turn *cluster.Turn) ([]byte, []sheep.VDIChange, error) {
		return nil, nil, turn.Freeze(ctx, 5)
	}
	done := make(chan error, 1)
	go func() {
		_, err := nodes[0].Plans().Plan(t.Context(), sheep.Scope{}, 1, nil)
		done <- err
	}()
	_, err = nodes[1].Owners().WaitOwner(t.Context(), 5, func(o cluster.Ownership) bool { return o.Plan && o.Draining })
	must(t, err)
	select {
	case err := <-done:
		t.Fatalf("the plan ended before the drain: %v", err)
	default:
	}
	must(t, nodes[1].Owners().Drained(t.Context(), 5, own.Generation))
	must(t, <-done)
}

func TestOnlyRelatedPlansWaitForEachOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l clustertest.Log
		n := form(t, &l, 1)[0]
		for _, v := range []sheep.VDI{{ID: 1, Name: "base"}, {ID: 2, Name: "clone", Parent: 1}, {ID: 3, Name: "other"}} {
			v.Policy, v.BlockShift = sheep.Replicated(1), 22
			must(t, n.VDITable().AddVDI(t.Context(), 0, v, true))
		}
		begun, release := make(chan sheep.Scope, 8), make(chan struct{})
		n.execute = func(_ context.Context, turn *cluster.Turn) ([]byte, []sheep.VDIChange, error) {
			begun <- turn.Scope
			<-release
			return nil, nil, nil
		}
		var plans sync.WaitGroup
		defer plans.Wait()
		defer close(release)
		for _, test := range []struct {
			scope  sheep.Scope
			begins bool
		}{
			{sheep.Scope{Name: "base"}, true},
			{sheep.Scope{Name: "clone"}, false},
			{sheep.Scope{Name: "other"}, true},
			{sheep.Scope{Name: "new", VDI: 2}, false},
			{sheep.Scope{Name: "new"}, false},
			{sheep.Scope{VDI: 9}, true},
			{sheep.Scope{}, false},
			{sheep.Scope{Name: "last"}, false},
		} {
			plans.Go(func() { n.Plans().Plan(t.Context(), test.scope, 1, nil) })
			time.Sleep(time.Second)
			if len(begun) > 0 != test.begins {
				t.Fatalf("%d plans began with that on %#v", len(begun), test.scope)
			}
			if test.begins {
				<-begun
			}
		}
	})
}

func TestOnlyOnePlanGetsANumber(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l clustertest.Log
		n := form(t, &l, 1)[0]
		n.execute = func(ctx context.Context, turn *cluster.Turn) ([]byte, []sheep.VDIChange, error) {
			v := sheep.VDI{ID: 1, Name: turn.Scope.Name, Policy: sheep.Replicated(1), BlockShift: 22}
			for used := n.VDITable().UsedBitmap(); used[0]&(1<<v.ID) != 0 || slices.Contains(turn.Reserved, v.ID); {
				v.ID++
			}
			time.Sleep(time.Duration(turn.Kind) * time.Second) // b freezes while a is open, c after its end
			if err := turn.Freeze(ctx, v.ID); err != nil {
				return nil, nil, err
			}
			time.Sleep(2 * time.Second)
			return nil, []sheep.VDIChange{{VDI: v}}, nil
		}
		var plans sync.WaitGroup
		for name, delay := range map[string]uint8{"a": 1, "b": 2, "c": 5} {
			plans.Go(func() {
				if _, err := n.Plans().Plan(t.Context(), sheep.Scope{Name: name}, delay, nil); err != nil {
					t.Error(err)
				}
			})
		}
		if plans.Wait(); len(n.VDITable().VDIs()) != 3 {
			t.Errorf("three plans have made %+v", n.VDITable().VDIs())
		}
	})
}
