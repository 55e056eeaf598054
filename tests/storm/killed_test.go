package storm_test

import (
	"context"
	"math/rand/v2"
	"os"
	"strconv"
	"testing"
	"time"

	"sheepdog/tests/lib/native"
	"sheepdog/tests/lib/powerfs"
	"sheepdog/tests/lib/rig"
	"sheepdog/tests/lib/tier"
)

// TestAllKilledAtOnce kills all sheep at one instant under load, and starts them
// in a random order, again and again. The write-through clients live through it;
// the write-back client dies too, as nobody could tell it what it has lost.
func TestAllKilledAtOnce(t *testing.T) {
	t.Parallel()
	tier.NightlyOnly(t)
	const enough = 30 * time.Second
	rounds := killRounds(t)
	seed := rig.Seed(t)
	rng := rand.New(rand.NewPCG(seed, 4))
	s := newStorm(t, seed)
	through, back := s.clients[0], s.clients[1]
	through.Start(t.Context(), t, s.stop)
	s.startShared(t)
	begin := time.Now()
	for round := 1; rounds == 0 && time.Since(begin) < enough || round <= rounds; round++ {
		s.killAll(t, rng, nil, func() {
			time.Sleep(time.Duration(100+rng.IntN(2000)) * time.Millisecond) // the moment of the failure
		})
	}
	back.Start(t.Context(), t, s.stop)
	s.check(t)
}

// killAll runs the write-back client during before. Then it kills that client and all sheep,
// cuts the power of the disks, restarts the sheep, and verifies what the client had flushed.
func (s *storm) killAll(t *testing.T, rng *rand.Rand, disks []*powerfs.FS, before func()) {
	t.Helper()
	back := s.clients[1]
	ctx, cancel := context.WithCancel(t.Context())
	back.Start(ctx, t, nil)
	before()
	rig.Failed(t, s.clients)
	s.Kill()
	cancel()
	if err := <-back.Done; err != nil {
		t.Fatalf("back: %v", err)
	}
	for _, d := range disks {
		d.Cut(rng.Uint64())
	}
	order := rng.Perm(len(s.Nodes))
	for _, i := range order {
		s.Nodes[i].Start()
	}
	t.Logf("all killed and started in the order %v: whole again after %v", order, s.WaitRecovered().Round(time.Millisecond))
	_, err := native.Ask(t.Context(), s.Nodes[order[0]].Sock(), func(ctx context.Context, c *native.Conn) (uint32, error) {
		return native.Release(ctx, c, back.Name) // its process lives on
	})
	rig.NoError(t, err)
	dev, err := native.Open(t.Context(), native.Config{Servers: socks(s.Hosts, order[0])}, back.Name)
	if err != nil {
		t.Fatal(err)
	}
	defer dev.Close()
	if err := back.Load.Verify(t.Context(), dev, true); err != nil {
		t.Fatal(err)
	}
}

// killRounds returns how often to kill all: SHEEP_TEST_ROUNDS, or 0, which is as
// often as there is time for.
func killRounds(t *testing.T) int {
	t.Helper()
	v := os.Getenv("SHEEP_TEST_ROUNDS")
	if v == "" {
		return 0
	}
	n, err := strconv.Atoi(v)
	if err != nil {
		t.Fatalf("SHEEP_TEST_ROUNDS: %v", err)
	}
	return n
}
