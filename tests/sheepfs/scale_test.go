package sheepfs_test

import (
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"

	"sheepdog/sheep/admin"
	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/rig"
	"sheepdog/tests/lib/tier"
)

// TestSheepfsWithManyDisks counts the objects that the sheep reads for each look. Once
// sheepfs knows the names, only the table of all disks may read each inode.
func TestSheepfsWithManyDisks(t *testing.T) {
	rig.SheepfsProgram(t)
	disks := tier.Size(100, 1000)
	c := harness.Start(t, harness.Config{Nodes: 1})
	c.Format(1)
	m := rig.MountSheepfs(t, c, c.Nodes[0])
	var lines strings.Builder
	for i := range disks {
		fmt.Fprintf(&lines, "disk%d 4M\n", i)
	}
	m.Must("vdi/create", lines.String())
	if _, err := os.ReadDir(m.Path("vdi")); err != nil {
		t.Fatal(err)
	}
	const few = 10
	for _, look := range []struct {
		about string
		reads int // at most
		do    func() (int, error)
		want  int // of names or lines; -1 if they may change
	}{
		{"ls vdi", few, m.Listing("vdi"), disks + 4},
		{"ls volume", few, m.Listing("volume"), disks},
		{"ls vdi/NAME/snapshots", few, m.Listing("vdi/disk7/snapshots"), 0},
		{"cat vdi/list", disks + few, m.Lines("vdi/list"), disks + 1},
		{"cat vdi/NAME/info.json", few, m.Lines("vdi/disk7/info.json"), -1},
		{"cat vdi/NAME/lock", few, m.Lines("vdi/disk7/lock"), 1},
		{"cat vdi/NAME/size", few, m.Lines("vdi/disk7/size"), 1},
		{"cat cluster/info", few, m.Lines("cluster/info"), 6},
		{"cat cluster/health", few, m.Lines("cluster/health"), 1},
		{"cat node/list", few, m.Lines("node/list"), 2},
		{"stat of 100 disks", 4 * 100, m.Stats(100), 100},
	} {
		before := clientReads(t, c)
		if n, err := look.do(); err != nil || look.want >= 0 && n != look.want {
			t.Errorf("%s: %d, want %d (%v)", look.about, n, look.want, err)
		}
		if n := clientReads(t, c) - before; n > look.reads {
			t.Errorf("%s reads %d objects, want at most %d", look.about, n, look.reads)
		} else {
			t.Logf("%s reads %d objects", look.about, n)
		}
	}
}

// clientReads returns how many reads of objects the first node has served to clients.
func clientReads(t *testing.T, c *harness.Cluster) int {
	t.Helper()
	var stats admin.NodeStat
	if err := json.Unmarshal([]byte(c.Dog("node", "stat", "--json")), &stats); err != nil {
		t.Fatal(err)
	}
	return int(stats.Client.Reads)
}
