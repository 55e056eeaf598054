package drives_test

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/rig"
)

// vnodes returns how many vnodes each node has.
func vnodes(t *testing.T, c *harness.Cluster) (counts []int) {
	t.Helper()
	for line := range strings.Lines(c.Dog("node", "list", "-r")) {
		n, err := strconv.Atoi(strings.Fields(line)[2])
		if err != nil {
			t.Fatal(err)
		}
		counts = append(counts, n)
	}
	return counts
}

// TestOneFullDisk has the disk of one node fill up while the others are nearly empty.
// Clients do not notice: the others take objects from it. With room again it gets its
// share back.
func TestOneFullDisk(t *testing.T) {
	t.Parallel()
	disks, dirs := rig.NewDrives(t, 4)
	c := harness.Start(t, harness.Config{Nodes: 4, Dirs: dirs, Args: []string{"--journal-size", "16M"}})
	c.Format(2)
	small := disks[3]
	small.SetCapacity(small.Used() + 80<<20) // of which 64 MiB are kept in reserve
	c.Dog("vdi", "create", "disk", "256M")
	write(t, c, "disk", 256<<20)
	if got := vnodes(t, c); got[3] >= got[0] {
		t.Errorf("the nodes have %v vnodes, want fewer for the last", got)
	}
	c.WaitRecovered()
	c.Check("disk")

	c.Nodes[3].Stop()
	c.WaitRunning()
	c.Nodes[3].Start()
	c.WaitRecovered()
	if got := vnodes(t, c); got[3] >= got[0] {
		t.Errorf("after a restart the nodes have %v vnodes, want fewer for the last", got)
	}

	small.SetCapacity(1 << 40)
	if r := c.RunDog(c.Nodes[1], nil, "cluster", "reweight"); r.Code != 0 || r.Stdout+r.Stderr != "" {
		t.Errorf("dog cluster reweight: status %d, %q", r.Code, r.Stdout+r.Stderr)
	}
	if got := fmt.Sprint(vnodes(t, c)); got != "[128 128 128 128]" {
		t.Errorf("with room again the nodes have %v vnodes", got)
	}
	c.WaitRecovered()
	c.Check("disk")
}
