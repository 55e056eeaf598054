package membership_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/rig"
)

// empty removes all that a node has, as if its disk had been replaced.
func empty(t *testing.T, n *harness.Node) {
	t.Helper()
	if err := os.RemoveAll(n.Dir); err != nil {
		t.Fatal(err)
	}
}

// TestAnEmptiedNodeIsNotTheOneBefore empties the only node with the last write, and
// restarts it at its old address. A node with an older copy waits for the lost store,
// and names it, until an operator gives it up.
func TestAnEmptiedNodeIsNotTheOneBefore(t *testing.T) {
	t.Parallel()
	c := harness.New(t, harness.Config{})
	c.Nodes[2].Args = []string{"-g"}
	for _, n := range c.Nodes {
		n.Start()
	}
	c.WaitJoined()
	c.Format(2)
	lost, stale, gateway := c.Nodes[0], c.Nodes[1], c.Nodes[2]
	older, newer := bytes.Repeat([]byte("older..."), 1<<17), bytes.Repeat([]byte("newer..."), 1<<17)
	c.Dog("vdi", "create", "disk", "4M")
	c.DogAt(gateway, older, "vdi", "write", "disk")
	c.WaitRecovered()
	stale.Kill()
	c.WaitRunning()
	c.DogAt(gateway, newer, "vdi", "write", "disk", "0", "1M")
	lost.Kill()
	empty(t, lost)
	lost.Start()
	c.WaitJoined()
	stale.Start()
	c.WaitJoined()
	c.Until("the lost node to be named", func(context.Context) error {
		info, health := c.RunDog(gateway, nil, "cluster", "info"), c.RunDog(gateway, nil, "cluster", "health")
		if health.Code == 0 || !strings.Contains(health.Stdout, lost.Addr()) {
			return fmt.Errorf("health %d\n%s%s", health.Code, health.Stdout, info.Stdout)
		}
		return nil
	})
	if r := c.RunDog(gateway, nil, "vdi", "read", "disk", "0", "1M"); r.Code == 0 {
		t.Errorf("a read is answered; with what was written last: %t", r.Stdout == string(newer))
	}
	c.Dog("cluster", "recover", "force", "-f")
	c.WaitRecovered()
	if got := c.DogAt(gateway, nil, "vdi", "read", "disk", "0", "1M"); got != string(older) {
		t.Errorf("given up, the disk has %.16q...", got)
	}
	if r := c.RunDog(gateway, nil, "cluster", "health"); r.Code != 0 {
		t.Errorf("health in the end:\n%s", r.Stdout)
	}
}

// TestWhatOnlyAnEmptiedNodeHadIsMissed has a node lose its disk in a running cluster that
// keeps one copy of each object: the cluster says so until a person gives the disk up.
// Then the check of the VDI and the scrub count what is lost.
func TestWhatOnlyAnEmptiedNodeHadIsMissed(t *testing.T) {
	t.Parallel()
	t.Run("by the next scrub", func(t *testing.T) { testEmptiedOnlyCopies(t, "every=1s") })
	t.Run("long before the next scrub", func(t *testing.T) { testEmptiedOnlyCopies(t, "every=7d") })
}

func testEmptiedOnlyCopies(t *testing.T, scrub string) {
	c := harness.Start(t, harness.Config{Args: []string{"--scrub", scrub}})
	c.Format(1)
	c.Dog("vdi", "create", "-P", "disk", "64M")
	var lost *harness.Node
	var objects []string
	for _, n := range c.Nodes {
		inode, _ := filepath.Glob(filepath.Join(n.Dir, "obj", "80*"))
		data, _ := filepath.Glob(filepath.Join(n.Dir, "obj", "00*"))
		if len(inode) == 0 && len(data) > len(objects) {
			lost, objects = n, data
		}
	}
	lost.Kill()
	empty(t, lost)
	lost.Start()
	c.WaitJoined()
	counted := func() {
		t.Helper()
		r := c.RunDog(c.Nodes[0], nil, "vdi", "check", "disk")
		if r.Code != 1 || strings.Count(r.Stderr, "no node has ") != len(objects) {
			t.Errorf("%d objects are lost; dog vdi check: %+v", len(objects), r)
		}
	}
	c.Until("the lost disk to be named", func(context.Context) error {
		r := c.RunDog(c.Nodes[0], nil, "cluster", "health")
		if r.Code != 1 || !strings.Contains(r.Stdout, "the former drive of "+lost.Addr()) {
			return fmt.Errorf("health %d\n%s", r.Code, r.Stdout)
		}
		return nil
	})
	counted()
	c.Dog("cluster", "recover", "force", "-f")
	c.WaitRecovered()
	counted()
	c.Until("the scrub to find the loss", func(context.Context) error {
		r := c.RunDog(c.Nodes[0], nil, "cluster", "health")
		if !strings.Contains(r.Stdout, fmt.Sprintf("the copies of %d objects differ or are lost", len(objects))) {
			return fmt.Errorf("health %d\n%s", r.Code, r.Stdout)
		}
		return nil
	})
}

// TestAllMachinesMove has four machines start with other addresses: one after the other,
// twice, as pods do in a rolling restart, and all at once after a shutdown.
func TestAllMachinesMove(t *testing.T) {
	t.Parallel() // most of it is waiting
	h := rig.StartHosts(t, 4, 2)
	data := rig.Noise(16 << 20)
	h.Dog(0, nil, "vdi", "create", "disk", "16M")
	h.Dog(0, data, "vdi", "write", "disk")
	dog := func(i int, args ...string) harness.Run {
		t.Helper()
		return h.Run(i, nil, append(args, "-p", strconv.Itoa(h.Nodes[i].Port.Number))...)
	}
	whole := func() {
		t.Helper()
		h.Until("all members, and the end of recovery", func(context.Context) error {
			r, members := dog(0, "cluster", "health"), dog(0, "cluster", "members", "-r").Stdout
			if r.Code != 0 || strings.Count(members, " ok\n") != 4 {
				return fmt.Errorf("%s%s%s", r.Stdout, r.Stderr, members)
			}
			return nil
		})
		for i := range h.Nodes {
			if got := dog(i, "vdi", "read", "disk"); got.Stdout != string(data) {
				t.Errorf("node %d reads other data (status %d) %s", i, got.Code, got.Stderr)
			}
		}
	}
	for range 2 {
		for i, n := range h.Nodes {
			n.Stop()
			n.Port.Number += 10
			n.Start()
			h.Until("the node to be a member", func(context.Context) error {
				addr := fmt.Sprintf("%s:%d", harness.HostAddr(i), n.Port.Number)
				if got := dog(i, "cluster", "info", "-r").Stdout; !strings.Contains(got, addr) {
					return errors.New(got)
				}
				return nil
			})
		}
	}
	whole()
	if r := dog(0, "cluster", "shutdown"); r.Code != 0 {
		t.Fatalf("shutdown: %+v", r)
	}
	for i, n := range h.Nodes {
		if code, err := n.Wait(time.Minute); err != nil || code != 0 {
			t.Fatalf("node %d ended with status %d (%v)", i, code, err)
		}
		n.Port.Number += 10
		n.Args = slices.DeleteFunc(n.Args, func(arg string) bool { return arg == "--new-cluster" })
		n.Args = append(n.Args, "-c", fmt.Sprintf("gossip:%s:%d", harness.HostAddr(0), h.Nodes[0].Port.Number+900))
	}
	for _, n := range h.Nodes {
		n.Start()
	}
	whole()
	if r := dog(0, "vdi", "check", "disk"); r.Code != 0 || strings.Contains(r.Stdout, "fixed") {
		t.Errorf("check: %+v", r)
	}
}

// TestAnEmptiedMachineIsNotTheOneBefore is TestAnEmptiedNodeIsNotTheOneBefore on machines,
// where the majority is lost and found again meanwhile.
func TestAnEmptiedMachineIsNotTheOneBefore(t *testing.T) {
	t.Parallel() // most of it is waiting
	args := rig.GossipArgs()
	h := rig.StartHostsWith(t, 3, 2, func(i int) []string {
		if i == 0 {
			return append(args(i), "-g")
		}
		return args(i)
	})
	older, newer := rig.Noise(1<<20), rig.Noise(1<<20)
	h.Dog(0, nil, "vdi", "create", "disk", "4M")
	h.Dog(0, older, "vdi", "write", "disk", "0", "1M")
	h.Nodes[1].Kill()
	h.WaitMembers([]int{0, 2}, []int{0, 2})
	h.Dog(0, newer, "vdi", "write", "disk", "0", "1M")
	h.Nodes[2].Kill()
	empty(t, h.Nodes[2])
	h.Nodes[2].Start()
	h.Nodes[1].Start()
	named := "the former drive of " + harness.HostAddr(2)
	h.Until("the lost disk to be named", func(context.Context) error {
		if r := h.Run(0, nil, "cluster", "health"); r.Code == 0 || !strings.Contains(r.Stdout, named) {
			return fmt.Errorf("health %d\n%s", r.Code, r.Stdout)
		}
		return nil
	})
	if got, err := readFirst(t, h, 0, 5*time.Second); err == nil {
		t.Errorf("a read is answered; with what was written last: %t", string(got) == string(newer[:len(got)]))
	}
	h.Dog(0, nil, "cluster", "recover", "force", "-f")
	h.WaitRecovered()
	if got := h.Dog(0, nil, "vdi", "read", "disk", "0", "1M"); got != string(older) {
		t.Error("given up, the disk has not what the other node has")
	}
}
