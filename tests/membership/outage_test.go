package membership_test

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"strings"
	"testing"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/rig"
	"sheepdog/tests/lib/tier"
)

// The reverted store starts first, so the order of the nodes favours it.
func TestARevertedStoreOverwritesNothingUnderTheLocalDriver(t *testing.T) {
	t.Parallel()
	tier.NightlyOnly(t)
	c := harness.Start(t, harness.Config{})
	c.Format(3)
	n, want := c.Nodes[0], bytes.Repeat([]byte("n"), 8<<20)
	c.Dog("vdi", "create", "-z", "20", "vol", "8M")
	c.DogAt(n, bytes.Repeat([]byte("o"), len(want)), "vdi", "write", "vol")
	c.Shutdown()
	rig.Run(t, "cp", "-a", n.Dir, n.Dir+".copy")
	c.StartAll()
	c.DogAt(n, want, "vdi", "write", "vol")
	c.Shutdown()
	rig.NoError(t, os.RemoveAll(n.Dir), os.Rename(n.Dir+".copy", n.Dir))
	c.StartAll()
	for _, n := range c.Nodes {
		if got := c.DogAt(n, nil, "vdi", "read", "vol"); got != string(want) {
			t.Errorf("node %d does not read the last write: %d bytes are old", n.ID, strings.Count(got, "o"))
		}
	}
}

func TestAClusterThatStartedRackByRackSurvivesTheFirstRack(t *testing.T) {
	t.Parallel()
	tier.NightlyOnly(t)
	zones := []string{"1", "1", "1", "2", "2", "3", "3"}
	h := harness.NewHosts(t, len(zones), func(i int) []string { return rig.GossipArgs("-z", zones[i])(i) })
	for i, n := range h.Nodes {
		n.Start()
		h.WaitMembers(h.Up(), rig.HostsUpTo(i+1))
	}
	h.Dog(0, nil, "cluster", "format", "-c", "3")
	rig.AwaitService(h, h.Up())
	want := rig.Noise(1 << 20)
	h.Dog(0, nil, "vdi", "create", "vol", "1M")
	h.Dog(0, want, "vdi", "write", "vol")
	h.Until("the votes to spread", func(context.Context) error {
		members := strings.Join(strings.Fields(h.Dog(0, nil, "cluster", "members")), " ")
		votes, all := make(map[string]int), 0
		for i, zone := range zones {
			addr := fmt.Sprintf("%s:%d", harness.HostAddr(i), h.Nodes[i].Port.Number)
			if strings.Contains(members, addr+" voter ") || strings.Contains(members, addr+" leader ") {
				votes[zone]++
				all++
			}
		}
		if all != 5 || votes["1"] > 2 {
			return fmt.Errorf("zone 1 has %d of %d votes:\n%s", votes["1"], all, members)
		}
		return nil
	})
	for _, n := range h.Nodes[:3] {
		n.Kill()
	}
	h.WaitRecovered()
	if h.Dog(3, nil, "vdi", "read", "vol") != string(want) {
		t.Error("the volume has changed")
	}
}

func TestHealthSaysStoppedWithoutZooKeeper(t *testing.T) {
	t.Parallel()
	tier.NightlyOnly(t)
	port := harness.FreePort(t)
	kill := harness.ZooKeeper(t, port)
	c := harness.Start(t, harness.Config{Nodes: 1, Args: []string{"-c", "zookeeper:" + port.String()}})
	c.Format(1)
	kill()
	c.Until("health to say stopped", func(context.Context) error {
		if r := c.RunDog(c.Nodes[0], nil, "cluster", "health"); r.Code == 0 || !strings.HasPrefix(r.Stdout, "stopped") {
			return fmt.Errorf("got %+v", r)
		}
		return nil
	})
}

func TestTheLogNamesTheAddressOfAMemberThatIsGone(t *testing.T) {
	t.Parallel()
	tier.NightlyOnly(t)
	h := rig.StartHosts(t, 3, 3)
	h.Nodes[2].Kill()
	h.WaitRecovered()
	for line := range strings.Lines(h.Nodes[0].Log() + h.Nodes[1].Log()) {
		if strings.Contains(line, "a member is gone") && strings.Contains(line, harness.HostAddr(2)) {
			return
		}
	}
	t.Errorf("no line about a member that is gone has the address %s", harness.HostAddr(2))
}
