package membership_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/rig"
)

// TestShutdownUnderLoad stops the whole cluster by dog while each node has a guest
// that writes all the time. They notice nothing but a pause, and all copies are equal.
func TestShutdownUnderLoad(t *testing.T) {
	t.Parallel()
	c := rig.NBDCluster(t, 3, 3)
	guests := guestOnEach(t, c, 32)
	for range 3 {
		awaitWrites(t, c, guests, 2000)
		c.Shutdown()
		for _, n := range c.Nodes {
			n.Start()
		}
		c.WaitRecovered()
	}
	keptAll(t, c, guests, 100)
}

// guestOnEach has a guest with a disk of its own write through each node, so many blocks
// at a time.
func guestOnEach(t *testing.T, c *harness.Cluster, depth int) (guests []*rig.Steady) {
	t.Helper()
	for i, n := range c.Nodes {
		guests = append(guests, rig.StartRedialer(t, c, n, fmt.Sprint("disk", i), 1, depth))
	}
	return guests
}

// keptAll ends the guests when each has written n blocks more, and compares what their
// disks hold.
func keptAll(t *testing.T, c *harness.Cluster, guests []*rig.Steady, n int64) {
	t.Helper()
	awaitWrites(t, c, guests, n)
	for _, g := range guests {
		g.Finish(t)
	}
	for _, g := range guests {
		g.Verify(t, c, false)
	}
}

// awaitWrites returns when each guest has written n blocks more.
func awaitWrites(t *testing.T, c *harness.Cluster, guests []*rig.Steady, n int64) {
	t.Helper()
	var clients []*rig.Client
	for _, g := range guests {
		clients = append(clients, &g.Client)
	}
	more := rig.Counter(clients)
	c.Until("some writes", func(context.Context) error {
		rig.Failed(t, clients)
		return more(n)
	})
}

// TestAStopGivesGuestsNoError stops a node with SIGTERM and starts it again, while
// qemu-img writes to a disk through it.
func TestAStopGivesGuestsNoError(t *testing.T) {
	t.Parallel()
	qemu := harness.Need(t, "qemu-img")[0]
	c := rig.NBDCluster(t, 3, 3)
	c.Dog("vdi", "create", "vol", "64M")
	disk := "driver=raw,file.driver=nbd,file.reconnect-delay=60,file.export=vol,file.server.type=unix,file.server.path=" + rig.NBDSocket(c.Nodes[0])
	bench := exec.Command(qemu, "bench", "-w", "-c", "60000", "-d", "32", "-s", "4096", "-t", "none", "--image-opts", disk)
	var said bytes.Buffer
	bench.Stdout, bench.Stderr = &said, &said
	if err := harness.Spawn(bench); err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- bench.Wait() }()
	created := objectsOf(t, c.Nodes[1])
	c.Until("some writes", func(context.Context) error {
		if now := objectsOf(t, c.Nodes[1]); now < created+2 {
			return fmt.Errorf("there are %d objects, and were %d", now, created)
		}
		return nil
	})
	c.Nodes[0].Stop()
	c.Nodes[0].Start()
	if err := <-ended; err != nil {
		t.Errorf("%v\n%s", err, said.String())
	}
	c.WaitRecovered()
	c.Check("vol")
}

// TestAnIdleClientOfANodeThatStopsHoldsUpNobody stops a node whose only client has a
// disk open that another node writes, as the target of a live migration does.
func TestAnIdleClientOfANodeThatStopsHoldsUpNobody(t *testing.T) {
	t.Parallel()
	c := rig.NBDCluster(t, 3, 3)
	writer := rig.StartRedialer(t, c, c.Nodes[0], "vol", 1, 4)
	awaitWrites(t, c, []*rig.Steady{writer}, 100)
	idle := rig.DialNBD(t, c.Nodes[1], "vol")
	if err := idle.ReadAt(t.Context(), make([]byte, 4096), 0); err != nil {
		t.Fatal(err)
	}
	begin := time.Now()
	c.Nodes[1].Stop()
	harness.Promised(t, "the stop", time.Since(begin), pause)
	awaitWrites(t, c, []*rig.Steady{writer}, 100)
	writer.Finish(t)
	harness.Promised(t, "the slowest request", writer.Load.Slowest(), pause)
}

// pause is what a stop may cost a client, on a machine that does much else.
const pause = 10 * time.Second

// TestANodeStopsRightAfterItsStart stops nodes at every moment of their start, while
// others are used.
func TestANodeStopsRightAfterItsStart(t *testing.T) {
	t.Parallel()
	c := rig.NBDCluster(t, 3, 3)
	writer := rig.StartRedialer(t, c, c.Nodes[0], "vol", 1, 4)
	n := c.Nodes[1]
	for round := range 3 {
		awaitWrites(t, c, []*rig.Steady{writer}, 100)
		n.Stop()
		lines := strings.Count(n.Log(), "volumes are exported")
		n.Start()
		c.Until("a daemon that listens", func(context.Context) error {
			if strings.Count(n.Log(), "volumes are exported") == lines {
				return errors.New("it does not yet")
			}
			return nil
		})
		time.Sleep(time.Duration(round) * 300 * time.Millisecond) // the moment of the stop
		begin := time.Now()
		n.Stop()
		harness.Promised(t, "the stop", time.Since(begin), pause)
		n.Start()
		c.WaitRecovered()
	}
	writer.Finish(t)
	harness.Promised(t, "the slowest request", writer.Load.Slowest(), pause)
	writer.Verify(t, c, false)
}

// TestAllNodesStopAtOnce stops each node by itself, all at the same time, as the end of
// their machines does. Nothing is lost, so nobody is told of losses.
func TestAllNodesStopAtOnce(t *testing.T) {
	t.Parallel()
	c := rig.NBDCluster(t, 3, 2)
	loads := guestOnEach(t, c, 8)
	for range 2 {
		awaitWrites(t, c, loads, 500)
		for _, n := range c.Nodes {
			if err := n.Signal(syscall.SIGTERM); err != nil {
				t.Fatal(err)
			}
		}
		for _, n := range c.Nodes {
			if code, err := n.Wait(rig.Timeout); code != 0 || err != nil {
				t.Errorf("node %d ends with status %d (%v)", n.ID, code, err)
			}
		}
		for _, n := range c.Nodes {
			n.Start()
		}
		c.WaitRecovered()
	}
	keptAll(t, c, loads, 300)
}
