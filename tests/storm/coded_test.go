package storm_test

import (
	"context"
	"math/rand/v2"
	"slices"
	"testing"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/rig"
	"sheepdog/tests/lib/tier"
)

// TestCodedStorm runs the storm's clients on 4:2 disks, on six to eight machines. At most
// two machines are dead, paused or cut off at a time. Twice the whole cluster loses its
// power. In the end dog checks the parity of every object.
func TestCodedStorm(t *testing.T) {
	t.Parallel()
	tier.NightlyOnly(t)
	const powerCuts, faultsPerCut = 2, 2
	seed := rig.Seed(t)
	rng := rand.New(rand.NewPCG(seed, 7))
	disks, dirs := rig.NewDrives(t, 6+rng.IntN(3))
	s := &storm{Hosts: harness.NewHosts(t, len(dirs), rig.GossipArgs("--journal-size", "4M")), stop: make(chan struct{})}
	for i, n := range s.Nodes {
		n.Dir = dirs[i]
	}
	rig.Form(t, s.Hosts, 3)
	s.Dog(0, nil, "cluster", "format", "-f", "-c", "4:2")
	s.WaitRecovered()
	s.addClients(t, seed)
	s.clients[0].Start(t.Context(), t, s.stop)
	s.startShared(t)
	for range powerCuts {
		s.killAll(t, rng, disks, func() {
			for range faultsPerCut {
				s.awaitWrites(t)
				s.suffer(t, s.tolerable(rng))
			}
			s.awaitWrites(t)
		})
	}
	s.clients[1].Start(t.Context(), t, s.stop)
	s.check(t)
}

// awaitWrites returns when the clients are at work, so that the next fault hits writes.
func (s *storm) awaitWrites(t *testing.T) {
	t.Helper()
	more := rig.Counter(s.clients)
	s.Until("writes of each client", func(context.Context) error {
		rig.Failed(t, s.clients)
		return more(100)
	})
}

// tolerable returns a fault of one or two machines, and its end. Machines that are killed
// stay away until clients have written without them, if a zone is left for parity. tolerable
// then first awaits recovery: a stale strip of the last fault would be a third loss.
func (s *storm) tolerable(rng *rand.Rand) []fault {
	p := &plan{h: s.Hosts, rng: rng}
	hold, hosts := p.hold(), p.some(2)
	switch rng.IntN(6) {
	case 0:
		p.pause(0, hold, hosts[0])
	case 1:
		p.end(0, hold, hosts[0])
	case 2:
		p.part(0, hold, hosts)
	default:
		if p.kill(0, hold, hosts); len(s.Nodes)-len(hosts) > 4 {
			s.WaitRecovered()
			return slices.Insert(p.faults, 1, fault{what: "degraded writes", do: s.awaitWrites})
		}
	}
	return p.faults
}
