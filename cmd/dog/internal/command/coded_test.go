package command_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"sheepdog/sheep"
	"sheepdog/sheep/node"
)

// codedText is what a coded disk begins with. It fills no whole number of stripes.
func codedText() string { return strings.Repeat("erasure", 3000) }

// coded returns a cluster of n nodes with the erasure-coded VDI "test", and its first object.
func coded(t *testing.T, n int, policy string, options ...func(*node.Config)) (*cluster, sheep.ObjectID) {
	t.Helper()
	c := formatted(t, n, 2, 0, options...)
	mustRun(t, c, "", "vdi", "create", "-c", policy, "-z", "20", "test", "4M")
	mustRun(t, c, codedText(), "vdi", "write", "test")
	return c, sheep.DataObject(testVDI, 0)
}

// wantText compares the beginning of the disk that args select.
func wantText(t *testing.T, c *cluster, want string, args ...string) {
	t.Helper()
	if got := mustRun(t, c, "", slices.Concat([]string{"vdi", "read"}, args, []string{"0", fmt.Sprint(len(want))})...); got != want {
		t.Fatalf("%v has other bytes than it should", args)
	}
}

func TestCheckRebuildsEachStrip(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, id := coded(t, 6, "4:2")
		for index, at := range c.holders(id, 6) {
			c.Machines[at].DropCopy(id)
			wantResult(t, run(t, c, "", "vdi", "check", "test"),
				result{stdout: fmt.Sprintf("fixed missing %v, copy index %d\nfinish check&repair test\n", id, index)})
		}
		wantResult(t, run(t, c, "", "cluster", "check"), result{stdout: "fix vdi test\nfinish check&repair test\n"})
		wantText(t, c, codedText(), "test")
	})
}

func TestTheLossOfTooManyStripsIsReportedAndAccepted(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, id := coded(t, 3, "2:1")
		c.Machines[0].DropCopy(id)
		c.Machines[1].DropCopy(id)
		wantResult(t, run(t, c, "", "vdi", "check", "test"), result{
			stdout: "finish check&repair test\n", status: 1,
			stderr: fmt.Sprintf("failed to rebuild object %v. 2 copies get lost, more than 1\n", id),
		})
		mustRun(t, c, "", "vdi", "object", "accept-loss", "-f", "-i", "0", "test")
		wantText(t, c, strings.Repeat("\x00", 4096), "test")
		mustRun(t, c, "", "vdi", "check", "test")
	})
}
