package membership_test

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/native"
	"sheepdog/tests/lib/rig"
)

// TestADiskThatOnlyAnAbsentNodeKnowsIsKept has all other nodes restart while the only one
// with the inode of a clone is away. They do not know the clone then. What it shares with a
// deleted disk is no leak, no new disk gets its number, and nobody takes it for removed.
func TestADiskThatOnlyAnAbsentNodeKnowsIsKept(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Config{})
	c.Format(2)
	away := c.Nodes[2]
	data := bytes.Repeat([]byte("content."), 16<<20/8)
	base := inodeAt(t, c, away, false, func(name string) { c.Dog("vdi", "create", "-c", "1", name, "16M") })
	c.DogAt(away, data, "vdi", "write", base)
	c.Dog("vdi", "snapshot", "-s", "tag", base)
	clone := inodeAt(t, c, away, true, func(name string) { c.Dog("vdi", "clone", "-s", "tag", base, name) })
	c.Dog("vdi", "delete", base)
	c.Dog("vdi", "delete", "-s", "tag", base)
	c.WaitRecovered()

	away.Kill()
	c.WaitRunning()
	c.Kill()
	for _, n := range c.Nodes[:2] {
		n.Start()
	}
	c.WaitRunning()
	r := c.RunDog(c.Nodes[0], nil, "cluster", "check", "--sweep", "-f")
	if r.Code == 0 || strings.Contains(r.Stdout, "removed") {
		t.Errorf("the sweep: %+v", r)
	}
	r = c.RunDog(c.Nodes[0], nil, "vdi", "create", clone, "16M")
	if r.Code == 0 || !strings.Contains(r.Stderr, "try again") {
		t.Errorf("a disk in the place of another: %+v", r)
	}
	away.Start()
	c.WaitRecovered()
	if r = c.RunDog(away, nil, "vdi", "read", clone); r.Stdout != string(data) {
		t.Errorf("the clone has not what was written: %d %s", r.Code, r.Stderr)
	}
	c.Dog("vdi", "create", "new", "16M")
}

// inodeAt makes disks until the inode of one is at node n, or is not, and returns its name.
// The others are deleted.
func inodeAt(t *testing.T, c *harness.Cluster, n *harness.Node, there bool, create func(name string)) string {
	t.Helper()
	for i := 0; ; i++ {
		name := fmt.Sprintf("disk%d%t", i, there)
		create(name)
		_, err := os.Stat(filepath.Join(n.Dir, "obj", fmt.Sprintf("%016x", native.InodeID(rig.VDIIDOf(t, c, name)))))
		if (err == nil) == there {
			return name
		}
		c.Dog("vdi", "delete", name)
	}
}

// TestNodesThatStopOneByOneSpareTheFirst has the machine that was stopped first be lost. No disk
// can be known to it alone, as all have three copies.
func TestNodesThatStopOneByOneSpareTheFirst(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Config{Nodes: 4})
	c.Format(3)
	c.Dog("vdi", "create", "-P", "disk", "40M")
	c.WaitRecovered()
	for _, n := range c.Nodes {
		n.Stop()
	}
	for _, i := range []int{3, 2, 1} {
		c.Nodes[i].Start()
		c.WaitRunning()
	}
	c.DogAt(c.Nodes[1], nil, "vdi", "create", "new", "16M")
}
