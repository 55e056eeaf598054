package membership_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/rig"
)

// TestMachinesWithoutOptionsBecomeOneCluster starts machines as the guides to C Sheepdog do.
// The last one lacks the key at first.
func TestMachinesWithoutOptionsBecomeOneCluster(t *testing.T) {
	t.Parallel() // most of it is waiting
	h := harness.NewHosts(t, 3, func(int) []string { return []string{"-c", "auto"} })
	h.RemoveKeys(2)
	h.Nodes[0].Start()
	h.Nodes[1].Start()
	h.WaitMembers(rig.HostsUpTo(2), rig.HostsUpTo(2))
	last := h.Nodes[2]
	last.Start()
	h.Until("advice to copy a key", func(context.Context) error {
		if !strings.Contains(last.Log(), "scp -p ") { // also if it was too busy to hear the others, and has made one
			return errors.New("not yet")
		}
		return nil
	})
	last.Kill()
	h.CopyKey(0, 2)
	last.Start()
	h.WaitMembers(rig.HostsUpTo(3), rig.HostsUpTo(3))
	h.Dog(2, nil, "cluster", "format", "-b", "farm", "-c", "3")
	rig.AwaitService(h, rig.HostsUpTo(3))
}
