package durability_test

import (
	"math/rand/v2"
	"testing"
	"time"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/rig"
	"sheepdog/tests/lib/tier"
)

// TestKilledSheepLoseNothing kills a random sheep every second, the one that
// was killed before it coming back, while two clients write.
func TestKilledSheepLoseNothing(t *testing.T) {
	t.Parallel()
	d := tier.Size(10*time.Second, 60*time.Second)
	seed := rig.Seed(t)
	rng := rand.New(rand.NewPCG(seed, 1))
	c := harness.Start(t, harness.Config{Nodes: 4})
	c.Format(3)
	clients := rig.NewClients(t, c, seed, 64<<20)
	stop := make(chan struct{})
	for _, cl := range clients {
		cl.Start(t.Context(), t, stop)
	}
	kills := 0
	var down *harness.Node
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for end := time.Now().Add(d); time.Now().Before(end); kills++ {
		<-tick.C
		alive := c.Alive()
		victim := alive[rng.IntN(len(alive))]
		if down != nil {
			down.Start()
			c.WaitRunning()
		}
		victim.Kill()
		down = victim
		rig.Failed(t, clients)
	}
	down.Start()
	c.WaitRecovered()
	close(stop)
	for _, cl := range clients {
		if err := <-cl.Done; err != nil {
			t.Fatalf("%s: %v", cl.Name, err)
		}
		t.Logf("%s: %d sheep killed; %s", cl.Name, kills, cl.Load.Stats())
		if cl.Load.Writes() == 0 {
			t.Errorf("%s wrote nothing", cl.Name)
		}
	}
	c.WaitRecovered()
	for _, cl := range clients {
		cl.Verify(t, c, false)
	}
}
