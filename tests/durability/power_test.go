package durability_test

import (
	"context"
	"math/rand/v2"
	"testing"
	"time"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/rig"
	"sheepdog/tests/lib/tier"
)

// TestLossOfPower takes the power from all machines at a random moment, twenty
// times, while two clients write and a third makes objects anew. What was
// acknowledged as durable is there afterwards, whatever else the disks happened
// to keep.
func TestLossOfPower(t *testing.T) {
	t.Parallel()
	rounds := tier.Size(4, 20)
	seed := rig.Seed(t)
	rng := rand.New(rand.NewPCG(seed, 2))
	disks, dirs := rig.NewDrives(t, 3)
	c := harness.Start(t, harness.Config{Dirs: dirs})
	c.Format(3)
	clients := rig.NewClients(t, c, seed, 32<<20)
	recreator := newRecreator(t, c, seed)
	for round := range rounds {
		ctx, stop := context.WithCancel(t.Context())
		recreated := recreator.start(ctx, t, c)
		rig.RunFor(t, c, clients, time.Duration(100+rng.IntN(900))*time.Millisecond)
		stop()
		recreated()
		for _, d := range disks {
			cut := uint64(0) // every fourth time nothing survives but what was synced
			if round%4 != 0 {
				cut = rng.Uint64()
			}
			d.Cut(cut)
		}
		order := rng.Perm(len(c.Nodes))
		for _, i := range order {
			c.Nodes[i].Start()
		}
		c.WaitRecovered()
		for _, cl := range clients {
			cl.Verify(t, c, true)
		}
		recreator.verify(t, c)
		if t.Failed() {
			t.Fatalf("round %d, nodes started in the order %v", round, order)
		}
	}
	for _, cl := range clients {
		t.Logf("%s: %s", cl.Name, cl.Load.Stats())
	}
	t.Logf("%d objects made anew", recreator.made.Load())
}

// TestOneDiskLosesItsPower cuts the power of one disk under its daemon: the
// daemon must not go on as if nothing had happened, and the cluster must.
func TestOneDiskLosesItsPower(t *testing.T) {
	t.Parallel()
	seed := rig.Seed(t)
	disks, dirs := rig.NewDrives(t, 3)
	c := harness.Start(t, harness.Config{Dirs: dirs})
	c.Format(3)
	clients := rig.NewClients(t, c, seed, 32<<20)
	for _, cl := range clients { // not through the node that will suffer
		cl.Cfg.Servers = c.Addrs(0)[:2]
	}
	stop := make(chan struct{})
	for _, cl := range clients {
		cl.Start(t.Context(), t, stop)
	}
	more := rig.Counter(clients)
	c.Until("some writes", func(context.Context) error { return more(100) })
	disks[2].Cut(seed)
	if code, err := c.Nodes[2].Wait(rig.Timeout); err != nil || code == 0 {
		t.Fatalf("a sheep that has lost its disk goes on, or ends as if nothing had happened: status %d, %v", code, err)
	}
	more = rig.Counter(clients)
	c.Until("writes after the cut", func(context.Context) error {
		rig.Failed(t, clients)
		return more(100)
	})
	c.Nodes[2].Start()
	c.WaitRecovered()
	close(stop)
	for _, cl := range clients {
		if err := <-cl.Done; err != nil {
			t.Fatalf("%s: %v", cl.Name, err)
		}
	}
	for _, cl := range clients {
		cl.Verify(t, c, false)
	}
}
