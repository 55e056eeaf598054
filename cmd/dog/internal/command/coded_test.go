package command_test

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
)

// codedText is what a coded disk begins with. It fills no whole number of stripes.
func codedText() string { return strings.Repeat("erasure", 3000) }

// coded returns a cluster of n nodes with the erasure-coded VDI "test", and its first object.
func coded(t *testing.T, n int, policy string) (*cluster, sheep.ObjectID) {
	t.Helper()
	c := formatted(t, n, 2, 0)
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

func TestHealthSaysWhatEachLostZoneCosts(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, _ := coded(t, 6, "4:2")
		for i, want := range []result{
			{stdout: "have 5 of 6 zones: they serve with 1 of 2 parity strips; start", status: 1},
			{stdout: "have 4 of 6 zones: writes wait; start a node in another zone, or write without parity", status: 2},
			{stdout: "have 3 of 6 zones: they are unavailable; start the absent nodes", status: 2},
		} {
			c.Machines[5-i].Stop()
			synctest.Wait()
			if got := run(t, c, "", "cluster", "health"); got.status != want.status || !strings.Contains(got.stdout, want.stdout) {
				t.Errorf("got %+v, want %+v", got, want)
			}
		}
	})
}

func TestTheMinimumParitySurvivesAPowerCut(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, _ := coded(t, 3, "2:1")
		want := mustRun(t, c, "", "cluster", "min-parity", "0")
		c.restart()
		wantResult(t, run(t, c, "", "cluster", "min-parity"), result{stdout: want})
		c.Machines[2].Stop()
		mustRun(t, c, "no parity", "vdi", "write", "test")
		wantText(t, c, "no parity", "test")
	})
}

// restart cuts the power of all nodes and starts them again.
func (c *cluster) restart() {
	c.PowerCut(nil)
	for _, m := range c.Machines {
		m.Start()
	}
	c.AwaitRecovery()
}

func TestADrainMovesStripsAndLocationFindsThem(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, id := coded(t, 4, "2:1")
		drained := c.holders(id, 3)[0] // the other holders move up on the ring, and keep their indexes
		mustRun(t, c, "", "node", "drain", fmt.Sprint(drained))
		got := mustRun(t, c, "", "vdi", "object", "location", "-v", "-i", "0", "test")
		for _, at := range c.holders(id, 3) {
			m := c.Machines[at]
			label, _, err := m.Store().Strip(id)
			if line := fmt.Sprintf(` %d \w+ +%v\n`, label.Index, m.Config.Addr); err != nil || !regexp.MustCompile(line).MatchString(got) {
				t.Errorf("node %d has strip %d (%v), and dog says:\n%s", at, label.Index, err, got)
			}
		}
	})
}

func TestStripsAreRestoredFromTheTrashWithoutOneNode(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, _ := coded(t, 4, "2:2")
		mustRun(t, c, "", "vdi", "delete", "test")
		c.Machines[3].Stop()
		synctest.Wait()
		mustRun(t, c, "", "vdi", "trash", "restore", "test")
		wantText(t, c, codedText(), "test")
	})
}

func TestLeakedStripsAreSwept(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, id := coded(t, 3, "2:1")
		mustRun(t, c, "", "vdi", "snapshot", "test")
		for _, m := range c.Machines {
			for _, vdi := range []sheep.VDIID{testVDI, testVDI + 1} {
				m.WriteCopy(sheep.InodeObject(vdi), 1, sheep.Write{Off: proto.MapOffset, Zero: proto.MapEntrySize})
			}
		}
		got := mustRun(t, c, "", "cluster", "check", "--sweep", "-f")
		if n := c.stored(id); n != 0 {
			t.Errorf("%d strips are left after:\n%s", n, got)
		}
	})
}

// stored returns how many nodes have a copy or a strip of an object.
func (c *cluster) stored(id sheep.ObjectID) (n int) {
	for _, m := range c.Machines {
		if m.Store().Has(id) {
			n++
		}
	}
	return n
}
