package tests_test

import (
	"os"
	"strings"
	"testing"
	"time"

	"sheepdog/tests/harness"
)

// TestMachinesWithoutOptionsBecomeOneCluster starts machines as the guides to C Sheepdog do.
// The last one lacks the key at first.
func TestMachinesWithoutOptionsBecomeOneCluster(t *testing.T) {
	t.Parallel() // most of it is waiting
	h := harness.NewHosts(t, 3, func(int) []string { return []string{"-c", "auto"} })
	if err := os.Remove(h.KeyFile(2)); err != nil {
		t.Fatal(err)
	}
	h.Nodes[0].Start()
	h.Nodes[1].Start()
	h.WaitMembers(hostsUpTo(2), hostsUpTo(2))
	last := h.Nodes[2]
	last.Start()
	if code, err := last.Wait(time.Minute); err != nil || code == 0 || !strings.Contains(last.Log(), "scp -p 10.11.12.") {
		t.Fatalf("the machine without the key ended with status %d (%v)", code, err)
	}
	h.CopyKey(0, 2)
	last.Start()
	h.WaitMembers(hostsUpTo(3), hostsUpTo(3))
	h.Dog(2, nil, "cluster", "format", "-b", "farm", "-c", "3")
	awaitService(h, hostsUpTo(3))
}
