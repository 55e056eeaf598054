package membership_test

import (
	"context"
	"syscall"
	"testing"
	"time"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/rig"
)

// TestStoppedSheep stops a sheep with SIGSTOP under load: for a moment, which the
// clients only feel, and until the others have expelled it. Then it goes on, and
// must not disturb the cluster that has gone on without it, but join anew.
func TestStoppedSheep(t *testing.T) {
	t.Parallel()
	seed := rig.Seed(t)
	c := harness.Start(t, harness.Config{})
	c.Format(3)
	clients := rig.NewClients(t, c, seed, 32<<20)
	stop := make(chan struct{})
	for _, cl := range clients { // not through the node that will suffer
		cl.Cfg.Servers = c.Addrs(0)[:2]
		cl.Start(t.Context(), t, stop)
	}
	writes := func(n int64) {
		t.Helper()
		more := rig.Counter(clients)
		c.Until("some writes", func(context.Context) error {
			rig.Failed(t, clients)
			return more(n)
		})
	}
	writes(100)
	victim := c.Nodes[2]
	signal := func(s syscall.Signal) {
		t.Helper()
		if err := victim.Signal(s); err != nil {
			t.Fatal(err)
		}
	}
	signal(syscall.SIGSTOP)
	time.Sleep(2 * time.Second) // how long it is stopped
	signal(syscall.SIGCONT)
	writes(100)
	c.WaitRunning()

	signal(syscall.SIGSTOP)
	rig.UntilListed(c, 2)
	writes(100)
	signal(syscall.SIGCONT)
	c.WaitJoined()
	c.WaitRecovered()
	writes(100)
	close(stop)
	for _, cl := range clients {
		if err := <-cl.Done; err != nil {
			t.Fatalf("%s: %v", cl.Name, err)
		}
		t.Logf("%s: %s", cl.Name, cl.Load.Stats())
	}
	for _, cl := range clients {
		cl.Verify(t, c, false)
	}
}
