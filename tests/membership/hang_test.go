package membership_test

import (
	"bytes"
	"sync"
	"testing"
	"time"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/rig"
)

// hangBound is how long a hung disk may hold up the other nodes: the timeout of 15 s,
// up to 5 s until the next probe, and the time of an expulsion and an election.
const hangBound = 35 * time.Second

// TestADiskThatHangsStopsNobodyElse hangs the disk of the leader, then that of another
// node. The cluster goes on without the node, which returns when its disk does.
func TestADiskThatHangsStopsNobodyElse(t *testing.T) {
	t.Parallel()
	disks, dirs := rig.NewDrives(t, 3)
	h := harness.NewHosts(t, 3, rig.GossipArgs("--journal-size", "16M"))
	for i, n := range h.Nodes {
		n.Dir = dirs[i]
	}
	rig.Form(t, h, 3)
	all := rig.HostsUpTo(3)
	h.Dog(0, nil, "vdi", "create", "disk", "16M")
	content := bytes.Repeat([]byte("sixteen bytes..."), 1<<16)
	h.Dog(0, content, "vdi", "write", "disk")
	for _, victim := range []int{0, 2} {
		answer := sync.OnceFunc(disks[victim].Hang())
		defer answer()
		rest := without(3, victim)
		harness.Promised(t, "the expulsion", h.WaitMembers(rest, rest), hangBound)
		copy(content, "other bytes")
		h.Dog(1, content, "vdi", "write", "disk")
		answer()
		h.WaitMembers(all, all)
		h.WaitRecovered()
	}
	if got := h.Dog(2, nil, "vdi", "read", "disk", "0", "1M"); got != string(content) {
		t.Error("the disk has not what was written")
	}
	h.Check(0, "disk")
}
