package tests_test

import (
	"math/rand/v2"
	"testing"
	"time"

	"sheepdog/tests/harness"
)

// TestCodedStorm runs the storm's clients on 4:2 disks, on six to eight machines. At most
// two machines are dead, paused or cut off at a time. Twice the whole cluster loses its
// power. In the end dog checks the parity of every object.
func TestCodedStorm(t *testing.T) {
	const powerCuts = 2
	seed := seed(t)
	rng := rand.New(rand.NewPCG(seed, 7))
	disks, dirs := newDisks(t, 6+rng.IntN(3))
	s := &storm{Hosts: harness.NewHosts(t, len(dirs), gossipArgs("--journal-size", "4M")), stop: make(chan struct{})}
	for i, n := range s.Nodes {
		n.Dir = dirs[i]
	}
	form(t, s.Hosts, 3)
	s.Dog(0, nil, "cluster", "format", "-f", "-c", "4:2")
	s.WaitRecovered()
	s.addClients(t, seed)
	s.clients[0].start(t.Context(), t, s.stop)
	s.startShared(t)
	for range powerCuts {
		s.killAll(t, rng, disks, func() { s.suffer(t, tolerable(s.Hosts, rng, stormLength(t)/4)) })
	}
	s.clients[1].start(t.Context(), t, s.stop)
	s.check(t)
}

// tolerable returns faults for a time d that take two machines at most, one after the other.
func tolerable(h *harness.Hosts, rng *rand.Rand, d time.Duration) []fault {
	p := &plan{h: h, rng: rng}
	at := p.between(500, 2000)
	for at < d {
		hold, hosts := min(p.hold(), d-at), p.some(2)
		switch rng.IntN(6) {
		case 0:
			p.pause(at, hold, hosts[0])
		case 1:
			p.end(at, hold, hosts[0])
		case 2:
			p.part(at, hold, hosts)
		default:
			p.kill(at, hold, hosts)
		}
		at += hold + p.between(1000, 4000)
	}
	p.add(at, "the power fails", func(*testing.T) {})
	return p.faults
}
