package storm_test

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"syscall"
	"testing"
	"time"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/load"
	"sheepdog/tests/lib/native"
	"sheepdog/tests/lib/rig"
	"sheepdog/tests/lib/tier"
)

// TestFiveHostsMakeACluster starts five machines of which four know the first,
// and nothing else is configured; they
// become one cluster. Then it is formatted and its disks hold what is written.
func TestFiveHostsMakeACluster(t *testing.T) {
	t.Parallel()
	seed := rig.Seed(t)
	h := rig.StartHosts(t, 5, 3)
	clients := newHostClients(t, h, seed, 16<<20)
	stop := make(chan struct{})
	for _, cl := range clients {
		cl.Start(t.Context(), t, stop)
	}
	more := rig.Counter(clients)
	h.Until("500 writes of each client", func(context.Context) error {
		rig.Failed(t, clients)
		return more(500)
	})
	close(stop)
	rig.Finish(t, clients)
	rig.VerifyHosts(t, h, clients)
}

// A storm is a cluster of six machines, the last without a store of its own, under
// load from clients that have a disk each, from others that share disks through
// several gateways, and from one that makes and deletes disks of the same name.
type storm struct {
	*harness.Hosts
	clients   []*rig.Client
	witnesses []*witnesses
	namesake  *namesake
	snapshots *snapshots
	stop      chan struct{}
}

const (
	gatewayHost = 5 // the machine without a store
	smallHost   = 3 // the machine whose disk others fill
)

func newStorm(t *testing.T, seed uint64) *storm {
	t.Helper()
	args := rig.GossipArgs()
	if os.Getenv("SHEEP_TEST_CACHE") == "1" {
		args = rig.GossipArgs(rig.WithCache()...)
	}
	s := &storm{
		Hosts: harness.NewHosts(t, 6, func(i int) []string {
			if i == gatewayHost {
				return append(args(i), "-g")
			}
			return args(i)
		}),
		stop: make(chan struct{}),
	}
	driver := cmp.Or(os.Getenv("SHEEP_TEST_DRIVER"), "gossip")
	if driver != "gossip" {
		rig.SetDriver(s.Hosts, s.StartService(driver))
	}
	s.LimitDisk(smallHost, 1<<30)
	rig.Form(t, s.Hosts, 3)
	s.addClients(t, seed)
	if driver != "gossip" {
		// The storm may end all members at once. Nobody then tells the write-back client what
		// it has lost; see docs/guides/drivers.md.
		s.clients[1].AssumeLossAtDisconnects()
	}
	return s
}

// addClients makes the disks, with the cluster's default policy, and their clients.
func (s *storm) addClients(t *testing.T, seed uint64) {
	t.Helper()
	s.clients = newHostClients(t, s.Hosts, seed, 32<<20)
	s.Dog(0, nil, "cluster", "lock", "on")
	for _, cl := range s.clients {
		cl.Cfg.Lock = true
	}
	for i, d := range []*sharedDisk{newNativeShared(t, s.Hosts), newNBDShared(t, s.Hosts)} {
		s.Dog(0, nil, "vdi", "share", d.name, "on")
		s.witnesses = append(s.witnesses, newWitnesses(t, s.Hosts, d, seed+uint64(i)))
	}
	s.namesake = &namesake{h: s.Hosts, rng: rand.New(rand.NewPCG(seed, 5))}
	s.snapshots = &snapshots{h: s.Hosts, rng: rand.New(rand.NewPCG(seed, 6)), disk: s.clients[0].Name, sums: map[string][sha256.Size]byte{}}
}

func (s *storm) start(t *testing.T) {
	t.Helper()
	for _, cl := range s.clients {
		cl.Start(t.Context(), t, s.stop)
	}
	s.startShared(t)
}

// startShared starts the clients that live through the death of any sheep, and of all.
func (s *storm) startShared(t *testing.T) {
	t.Helper()
	for _, w := range s.witnesses {
		w.start(t.Context(), s.stop)
	}
	s.namesake.start(t.Context(), s.stop)
	s.snapshots.start(t.Context(), s.stop)
}

// progress returns how many writes the clients have made.
func (s *storm) progress() string {
	return fmt.Sprintf("(%d, %d, %d, %d, %d)", s.clients[0].Load.Writes(), s.clients[1].Load.Writes(),
		s.witnesses[0].recorder.Counts().Writes, s.witnesses[1].recorder.Counts().Writes, s.namesake.rounds.Load())
}

// check ends the load and fails the test unless all that was promised was kept.
func (s *storm) check(t *testing.T) {
	t.Helper()
	t.Logf("whole again after %v", s.WaitRecovered().Round(time.Millisecond))
	close(s.stop)
	rig.Finish(t, s.clients)
	for _, w := range s.witnesses {
		w.finish(t)
	}
	s.namesake.running.Wait()
	s.snapshots.running.Wait()
	s.WaitRecovered()
	rig.VerifyHosts(t, s.Hosts, s.clients)
	for _, w := range s.witnesses {
		w.check(t)
		for i := range s.Nodes {
			s.Check(i, w.disk.name)
		}
	}
	s.namesake.check(t)
	s.snapshots.check(t)
}

// TestStorm lets everything go wrong that can go wrong with machines and the
// network between them, at random, while clients write and read. SHEEP_TEST_DRIVER
// names another cluster driver than gossip.
//
// It does not run in parallel: its six daemons need the processors to keep their leases.
func TestStorm(t *testing.T) {
	d := stormLength(t)
	seed := rig.Seed(t)
	s := newStorm(t, seed)
	faults := schedule(s.Hosts, rand.New(rand.NewPCG(seed, 3)), d)
	s.start(t)
	s.suffer(t, faults)
	s.check(t)
	leaks(t, s)
}

// suffer injects the faults, each at its time.
func (s *storm) suffer(t *testing.T, faults []fault) {
	t.Helper()
	begin := time.Now()
	for _, f := range faults {
		time.Sleep(time.Until(begin.Add(f.at))) // the moment of the fault
		s.autopsy(t)
		t.Logf("%6.2fs %s %s", time.Since(begin).Seconds(), s.progress(), f.what)
		f.do(t)
	}
}

// autopsy fails the test if a client has ended. It first restarts all machines, and
// logs whether the client's error persists.
func (s *storm) autopsy(t *testing.T) {
	t.Helper()
	for _, cl := range s.clients {
		select {
		case err := <-cl.Done:
			t.Errorf("%s: %v", cl.Name, err)
		default:
		}
	}
	if !t.Failed() {
		return
	}
	s.Heal()
	for i, n := range s.Nodes {
		s.SetLinkFaults(i, harness.LinkFaults{})
		if !n.Alive() {
			n.Start()
		} else if err := n.Signal(syscall.SIGCONT); err != nil {
			t.Error(err)
		}
	}
	t.Logf("whole again after %v", s.WaitRecovered().Round(time.Millisecond))
	rig.VerifyHosts(t, s.Hosts, s.clients)
	t.FailNow()
}

// stormLength returns how long to let it storm: SHEEP_TEST_STORM, or the time of the tier.
func stormLength(t *testing.T) time.Duration {
	t.Helper()
	v := os.Getenv("SHEEP_TEST_STORM")
	if v == "" {
		return tier.Size(15*time.Second, time.Minute)
	}
	d, err := time.ParseDuration(v)
	if err != nil {
		t.Fatalf("SHEEP_TEST_STORM: %v", err)
	}
	return d
}

// newHostClients makes two disks for two kinds of client, as newClients does.
// Each prefers a machine, whose sheep it reaches whatever becomes of the network.
func newHostClients(t *testing.T, h *harness.Hosts, seed uint64, size int64) []*rig.Client {
	t.Helper()
	last := len(h.Nodes) - 1
	const timeout = 10 * time.Minute // a slow machine stretches the storm, and its outages with it
	clients := []*rig.Client{
		{Name: "through", Cfg: native.Config{Servers: socks(h, last), AwaitSpace: true}, Load: load.New(load.Config{Seed: seed, Timeout: timeout}, size)},
		{Name: "back", Cfg: native.Config{Servers: socks(h, 1), WriteBack: true, AwaitSpace: true}, Load: load.New(load.Config{Seed: seed + 1, FlushEvery: 64, Timeout: timeout}, size)},
	}
	for _, cl := range clients {
		h.Dog(0, nil, "vdi", "create", cl.Name, strconv.FormatInt(size, 10))
		cl.Cfg.Retries = func(server string, err error) { t.Logf("%s: lost %s: %v", cl.Name, server, err) }
	}
	return clients
}

// socks returns the sockets of all sheep, beginning with that of host first.
func socks(h *harness.Hosts, first int) []string {
	var all []string
	for i := range h.Nodes {
		all = append(all, h.Nodes[(first+i)%len(h.Nodes)].Sock())
	}
	return all
}
