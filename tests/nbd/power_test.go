package nbd_test

import (
	"context"
	"math/rand/v2"
	"strconv"
	"testing"
	"time"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/load"
	"sheepdog/tests/lib/nbdclient"
	"sheepdog/tests/lib/rig"
	"sheepdog/tests/lib/tier"
)

// A pair is two connections to one export: one writes and reads, the other
// flushes, which must cover what the first has written.
type pair struct {
	*nbdclient.Client
	flusher *nbdclient.Client
}

func (p pair) Flush(ctx context.Context) error { return p.flusher.Flush(ctx) }

// TestNBDLossOfPower takes the power from all machines while NBD clients write:
// one whose writes carry FUA, and one that flushes over a second connection.
func TestNBDLossOfPower(t *testing.T) {
	t.Parallel()
	const size = 32 << 20
	rounds := tier.Size(2, 6)
	seed := rig.Seed(t)
	rng := rand.New(rand.NewPCG(seed, 3))
	disks, dirs := rig.NewDrives(t, 3)
	c := harness.New(t, harness.Config{Dirs: dirs})
	rig.WithNBD(c.Nodes)
	for _, n := range c.Nodes {
		n.Start()
		c.WaitJoined()
	}
	c.Format(3)
	clients := []*rig.Client{
		{Name: "fua", Load: load.New(load.Config{Seed: seed}, size)},
		{Name: "pair", Load: load.New(load.Config{Seed: seed + 1, FlushEvery: 16}, size)},
	}
	for _, cl := range clients {
		c.Dog("vdi", "create", cl.Name, strconv.Itoa(size))
	}
	for round := range rounds {
		fua := rig.DialNBD(t, c.Nodes[0], "fua")
		fua.Durable = true
		two := pair{rig.DialNBD(t, c.Nodes[1], "pair"), rig.DialNBD(t, c.Nodes[1], "pair")}
		if two.Flags()&nbdclient.FlagMultiConn == 0 {
			t.Fatal("the export does not allow several connections")
		}
		ctx, cancel := context.WithCancel(t.Context())
		for i, dev := range []load.Device{fua, two} {
			clients[i].Done = make(chan error, 1)
			go func() { clients[i].Done <- clients[i].Load.Run(ctx, nil, dev) }()
		}
		more := rig.Counter(clients)
		c.Until("50 writes of each client", func(context.Context) error {
			rig.Failed(t, clients)
			return more(50)
		})
		time.Sleep(time.Duration(300+rng.IntN(900)) * time.Millisecond) // the moment of the failure
		rig.Failed(t, clients)
		cancel() // before the connections break, which would be an error
		c.Kill()
		for i, cl := range clients {
			if err := <-cl.Done; err != nil {
				t.Fatalf("%s: %v", cl.Name, err)
			}
			disks[i].Cut(rng.Uint64() * uint64(round%2)) // every second time only what was synced survives
		}
		disks[2].Cut(rng.Uint64() * uint64(round%2))
		for _, n := range c.Nodes {
			n.Start()
		}
		c.WaitRecovered()
		for _, cl := range clients {
			cl.Verify(t, c, true)
		}
		if t.Failed() {
			t.Fatalf("round %d", round)
		}
	}
	for _, cl := range clients {
		t.Logf("%s: %s", cl.Name, cl.Load.Stats())
	}
}
