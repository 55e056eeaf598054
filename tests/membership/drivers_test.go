package membership_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/native"
	"sheepdog/tests/lib/rig"
)

// TestExternalDrivers moves a cluster of three machines from gossip to each other driver
// and back, as docs/guides/drivers.md describes it. In between it cuts one machine off, and then
// all from each other.
func TestExternalDrivers(t *testing.T) {
	t.Parallel()
	var running sync.WaitGroup // the tests mostly wait for timeouts
	defer running.Wait()
	for _, driver := range []string{"zookeeper", "corosync", "accord"} {
		running.Go(func() { t.Run(driver, func(t *testing.T) { testExternalDriver(t, driver) }) })
	}
}

func testExternalDriver(t *testing.T, driver string) {
	h := harness.NewHosts(t, 3, rig.GossipArgs())
	service := h.StartService(driver)
	rig.Form(t, h, 3)
	h.Dog(0, nil, "vdi", "create", "disk", "4M")
	var data []byte
	write := func(host int) {
		data = rig.Noise(1 << 20)
		h.Dog(host, data, "vdi", "write", "disk", "0", "1M")
	}
	verify := func(when string) {
		t.Logf("%s: whole after %v", when, h.WaitRecovered().Round(time.Millisecond))
		for i := range h.Nodes {
			var r harness.Run
			h.Until("a read "+when, func(context.Context) error { // a node may yet learn that it was expelled
				if r = h.Run(i, nil, "vdi", "read", "disk", "0", "1M"); r.Code != 0 {
					return errors.New(r.Stderr)
				}
				return nil
			})
			if r.Stdout != string(data) {
				t.Fatalf("%s node %d reads other data", when, i)
			}
		}
	}
	write(0)
	moveToDriver(t, h, service)
	verify("after the move")

	write(2)
	mustRefuse := openThrough(t, h, 2)
	h.Part(2)
	h.WaitMembers([]int{0, 1}, []int{0, 1})
	mustRefuse()
	write(1)
	h.Heal()
	verify("after the cut")

	if driver != "accord" { // its one server is always a majority
		mustRefuse = openThrough(t, h, 1)
		h.Part(0)
		h.Part(1)
		time.Sleep(2 * lease) // the state is the passing of the longest lease
		mustRefuse()
		h.Heal()
		verify("after the loss of the majority")
	}

	moveToDriver(t, h, "gossip:"+harness.HostAddr(0))
	verify("after the move back")
}

// openThrough opens the disk through a node. mustRefuse checks that a read fails. The node
// should own the disk and have a copy, so that only the end of its lease stops the read.
func openThrough(t *testing.T, h *harness.Hosts, i int) (mustRefuse func()) {
	t.Helper()
	dev, err := native.Open(t.Context(), native.Config{Servers: []string{h.Nodes[i].Sock()}}, "disk")
	if err != nil {
		t.Fatal(err)
	}
	b := make([]byte, 4096)
	if err := dev.ReadAt(t.Context(), b, 0); err != nil {
		t.Fatal(err)
	}
	return func() {
		t.Helper()
		defer dev.Close()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if dev.ReadAt(ctx, b, 0) == nil {
			t.Errorf("node %d answers a read without a majority", i)
		}
		if r := h.Run(i, nil, "cluster", "health"); r.Code != 2 {
			t.Errorf("node %d serves nobody, and its health is, with status %d,\n%s", i, r.Code, r.Stdout)
		}
	}
}

// moveToDriver stops the cluster, and starts it with another argument of -c.
func moveToDriver(t *testing.T, h *harness.Hosts, driver string) {
	t.Helper()
	h.Dog(0, nil, "cluster", "shutdown")
	for _, n := range h.Nodes {
		if code, err := n.Wait(rig.Timeout); err != nil || code != 0 {
			t.Fatalf("node %d ended with status %d (%v)", n.ID, code, err)
		}
		if err := os.RemoveAll(filepath.Join(n.Dir, "gossip")); err != nil {
			t.Fatal(err)
		}
	}
	rig.SetDriver(h, driver)
	for _, n := range h.Nodes {
		n.Start()
	}
}
