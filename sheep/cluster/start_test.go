package cluster_test

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/cluster/clustertest"
)

func TestAfterAShutdownAMissingMinorityIsNotWaitedForForEver(t *testing.T) {
	var l clustertest.Log
	nodes := form(t, &l, 3)
	old := nodes[0].View()
	shutDown(t, nodes)
	for _, n := range nodes {
		n.cancel()
		<-n.done
	}
	begin := time.Now()
	const timeout = 200 * time.Millisecond
	for i := range 2 {
		cfg := config(&l, i+1)
		cfg.Incarnation += 10
		cfg.StartTimeout = timeout
		cfg.History = cluster.History{Epoch: 1, Nodes: old.Nodes, Time: old.EpochTime, Settings: old.Settings}
		nodes[i] = run(t, cfg)
	}
	for _, n := range nodes[:2] {
		must(t, n.Wait(t.Context(), func(v *cluster.View) bool { return v.Status == cluster.OK }))
		if v := n.View(); v.Epoch != 2 || len(v.Nodes) != 2 || v.ForcedEpoch != 0 {
			t.Errorf("the view is %+v", v)
		}
	}
	if took := time.Since(begin); took < timeout {
		t.Errorf("that took %v, less than %v", took, timeout)
	}
}

// TestAMemberThatComesAndGoesDoesNotPutOffTheStart has one of four members stay away and
// another die and return again and again, each time in less than the others wait.
func TestAMemberThatComesAndGoesDoesNotPutOffTheStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l clustertest.Log
		nodes := form(t, &l, 4)
		old := nodes[0].View()
		shutDown(t, nodes)
		for _, n := range nodes {
			n.cancel()
			<-n.done
		}
		const timeout = 20 * time.Second
		life := 0
		start := func(i int) *node {
			life++
			cfg := config(&l, i+1)
			cfg.Incarnation += sheep.Incarnation(10 * life)
			cfg.StartTimeout = timeout
			cfg.History = cluster.History{Epoch: 1, Nodes: old.Nodes, Time: old.EpochTime, Settings: old.Settings}
			return run(t, cfg)
		}
		begin := time.Now()
		stay := start(0)
		start(1)
		for stay.View().Status != cluster.OK {
			if time.Since(begin) > 3*timeout {
				t.Fatalf("the cluster has not started after %v: %+v", time.Since(begin), stay.View())
			}
			n := start(2)
			time.Sleep(timeout / 2)
			n.cancel()
			<-n.done
			time.Sleep(timeout / 8)
		}
	})
}

// shutDown stops a cluster whose gateways have nothing to do.
func shutDown(t *testing.T, nodes []*node) {
	t.Helper()
	must(t, nodes[0].Shutdown(t.Context()))
	var wg sync.WaitGroup
	for _, n := range nodes {
		wg.Go(func() {
			if err := n.Quiet(t.Context()); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
}
