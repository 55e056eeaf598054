package volumes_test

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"sheepdog/tests/lib/harness"
)

// atOnce runs dog with each of the command lines at the same time, each through another
// node. None may fail.
func atOnce(t *testing.T, c *harness.Cluster, lines ...string) {
	t.Helper()
	var wg sync.WaitGroup
	for i, line := range lines {
		wg.Go(func() {
			if r := c.RunDog(c.Nodes[i%len(c.Nodes)], nil, strings.Fields(line)...); r.Code != 0 {
				t.Errorf("dog %s: status %d: %s", line, r.Code, r.Stderr)
			}
		})
	}
	wg.Wait()
}

// Every command that reports success has taken effect, even if other commands ran on
// the same disk at the same time.
func TestCommandsAboutOneDiskAtOnce(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Config{})
	c.Format(2)
	for round := range 4 {
		name := fmt.Sprintf("disk%d", round)
		c.Dog("vdi", "create", name, "8M")
		c.DogAt(c.Nodes[0], []byte("base"), "vdi", "write", name)
		c.Dog("vdi", "snapshot", "-s", "base", name)
		atOnce(t, c, "vdi snapshot -s nightly "+name, "vdi snapshot -s before-upgrade "+name, "vdi resize "+name+" 12M")
		list := c.Dog("vdi", "list", "-r", name)
		if !strings.Contains(list, "= "+name+" 0 12582912 ") {
			t.Errorf("the disk does not have its new size:\n%s", list)
		}
		atOnce(t, c, "vdi rollback -f -s base "+name, "vdi snapshot -s weekly "+name, "vdi rollback -f -s base "+name)
		list = c.Dog("vdi", "list", "-r", name)
		for _, tag := range []string{"base", "nightly", "before-upgrade", "weekly"} {
			if n := strings.Count(list, " "+tag+" "); n != 1 {
				t.Errorf("%d snapshots have the tag %s:\n%s", n, tag, list)
			}
		}
		if got := c.Dog("vdi", "read", name, "0", "4"); got != "base" {
			t.Errorf("after two rollbacks the disk has %q", got)
		}
	}
}
