package membership_test

import (
	"context"
	"errors"
	"os"
	"slices"
	"strings"
	"testing"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/rig"
)

// emptyHost ends the sheep of a host as a power cut does, and takes its disk away.
func emptyHost(t *testing.T, h *harness.Hosts, i int) {
	t.Helper()
	h.Nodes[i].Kill()
	if err := os.RemoveAll(h.Nodes[i].Dir); err != nil {
		t.Fatal(err)
	}
}

// setCluster has the next start of host i use this value of -c: the last one counts.
func setCluster(h *harness.Hosts, i int, value string) {
	args := slices.DeleteFunc(slices.Clone(h.Nodes[i].Args), func(arg string) bool { return arg == "--new-cluster" })
	h.Nodes[i].Args = append(args, "-c", value)
}

// TestGossipFirstMachineLosesItsDisk starts a cluster as the README does, and gives
// its first machine an empty disk and the same command line.
func TestGossipFirstMachineLosesItsDisk(t *testing.T) {
	t.Parallel() // most of it is waiting
	h := rig.StartHostsWith(t, 3, 3, func(i int) []string {
		if i == 0 {
			return []string{"-c", "gossip"}
		}
		return []string{"-c", "gossip:" + harness.HostAddr(0)}
	})
	data := rig.Noise(4 << 20)
	h.Dog(1, nil, "vdi", "create", "disk", "8M")
	h.Dog(1, data, "vdi", "write", "disk", "0", "4M")
	emptyHost(t, h, 0)
	h.Nodes[0].Start()
	all := rig.HostsUpTo(3)
	h.WaitMembers(all, all)
	if got := h.Dog(0, nil, "vdi", "read", "disk", "0", "4M"); got != string(data) {
		t.Error("the machine with the new disk reads other data")
	}

	// Its seed is dead, and the others call it: it does not belong to them.
	emptyHost(t, h, 0)
	setCluster(h, 0, "gossip:10.11.12.99")
	h.Nodes[0].Start()
	h.WaitMembers([]int{1, 2}, []int{1, 2})
	h.Until("the complaint about the seed", func(context.Context) error {
		if !strings.Contains(h.Nodes[0].Log(), "the seed 10.11.12.99:7900 does not answer") {
			return errors.New("not yet")
		}
		return nil
	})
	h.WaitMembers([]int{1, 2}, []int{1, 2})
}

// TestGossipFounderMeetsItsOldCluster empties the first machine while nobody reaches
// it, so that it begins another cluster, and lets it meet the old one.
func TestGossipFounderMeetsItsOldCluster(t *testing.T) {
	t.Parallel() // most of it is waiting
	h := rig.StartHosts(t, 3, 3)
	emptyHost(t, h, 0)
	h.Part(0)
	setCluster(h, 0, "gossip")
	h.Nodes[0].Start()
	h.WaitMembers([]int{0}, []int{0})
	h.WaitMembers([]int{1, 2}, []int{1, 2})
	h.Heal()
	h.WaitMembers(rig.HostsUpTo(3), rig.HostsUpTo(3))
}

// TestGossipSameCommandLineEverywhere starts machines as tools do that write one
// command line for all, also one that has lost its disk, and one that was cut off
// while the others began.
func TestGossipSameCommandLineEverywhere(t *testing.T) {
	t.Parallel() // most of it is waiting
	line := "gossip:" + harness.HostAddr(0) + "," + harness.HostAddr(1) + "," + harness.HostAddr(2)
	h := harness.NewHosts(t, 4, func(int) []string { return []string{"-c", line} })
	h.Part(2)
	for _, n := range h.Nodes {
		n.Start()
	}
	h.Until("the complaint about the seed that is cut off", func(context.Context) error {
		if !strings.Contains(h.Nodes[0].Log(), "the seed "+harness.HostAddr(2)+":7900 does not answer") {
			return errors.New("not yet")
		}
		return nil
	})
	h.Heal()
	all := rig.HostsUpTo(4)
	h.WaitMembers(all, all)
	h.Dog(3, nil, "cluster", "format", "-c", "3")
	rig.AwaitService(h, all)
	for _, i := range []int{0, 3} {
		emptyHost(t, h, i)
		h.Nodes[i].Start()
		h.WaitMembers(all, all)
	}
}
