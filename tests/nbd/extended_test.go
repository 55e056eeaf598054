package nbd_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/rig"
)

// TestNBDExtendedHeaders has clients that speak them map and zero 100 TiB with one request,
// through the sheep that owns the disk and through another one.
func TestNBDExtendedHeaders(t *testing.T) {
	info, qemu := harness.FromEnv(t, "NBDINFO_EXTENDED"), harness.FromEnv(t, "QEMU_IO_EXTENDED")
	c := rig.NBDCluster(t, 3, 2)
	c.Dog("vdi", "create", "-y", "vast", "100T")
	const mib, size = 1 << 20, 100 << 40
	qemuIO := func(node int, commands ...string) {
		t.Helper()
		args := []string{"-f", "raw"}
		for _, command := range commands {
			args = append(args, "-c", command)
		}
		rig.Tool(t, qemu, append(args, rig.NBDURI(c.Nodes[node], "vast"))...)
	}
	extents := func(node int) string {
		t.Helper()
		return strings.Join(strings.Fields(rig.Tool(t, info, "--map", rig.NBDURI(c.Nodes[node], "vast"))), " ")
	}
	if out := rig.Tool(t, info, rig.NBDURI(c.Nodes[0], "vast")); !strings.Contains(out, "extended packets") {
		t.Fatalf("nbdinfo and sheep do not agree on extended headers:\n%s", out)
	}
	written := fmt.Sprintf("0 %d 0 data %d %d 3 hole,zero %d %d 0 data %d %d 3 hole,zero",
		4*mib, 4*mib, 50<<40-4*mib, 50<<40, 4*mib, 50<<40+4*mib, 50<<40-4*mib)
	for _, node := range []int{0, 1} {
		qemuIO(0, "write -P 7 0 1M", "write -P 8 50T 1M", "read -P 7 0 1M", "read -P 8 50T 1M", "read -P 0 51T 1M")
		if got := extents(node); got != written {
			t.Errorf("node %d: extents\n%s\nwant\n%s", node, got, written)
		}
		start := time.Now()
		qemuIO(node, "write -z -u -n 0 100T", "read -P 0 0 1M", "read -P 0 50T 1M")
		harness.Promised(t, "zeroing two objects of 100 TiB", time.Since(start), 20*time.Second)
		if got, want := extents(node), fmt.Sprintf("0 %d 3 hole,zero", size); got != want {
			t.Errorf("node %d: extents %s, want %s", node, got, want)
		}
	}
}
