package clients_test

import (
	"strconv"
	"strings"
	"testing"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/rig"
)

// TestISCSI puts a file system on a disk through tgt, over both transports,
// snapshots it, puts another one there, and finds both unharmed.
func TestISCSI(t *testing.T) {
	t.Parallel()
	const size = 64 << 20
	seed := rig.Seed(t)
	first, second := rig.FileSystem(t, seed, size), rig.FileSystem(t, seed+1, size)
	for _, transport := range []string{"tcp", "unix"} {
		t.Run(transport, func(t *testing.T) {
			tg := rig.StartTarget(t)
			qemu := harness.Need(t, "qemu-img")[0]
			c := harness.Start(t, harness.Config{ShortPorts: true})
			c.Format(2)
			c.Dog("vdi", "create", "vol", strconv.Itoa(size))
			store := "tcp:" + c.Nodes[0].Addr() + ":vol"
			if transport == "unix" {
				store = c.Nodes[0].Sock() + ":vol"
			}
			url := tg.Export(store)

			rig.QEMUImg(t, qemu, "convert", "-n", "-f", "raw", "-O", "raw", first, url)
			rig.QEMUImg(t, qemu, "compare", "-f", "raw", "-F", "raw", first, url)
			c.Dog("vdi", "snapshot", "-s", "one", "vol")
			rig.QEMUImg(t, qemu, "convert", "-n", "-f", "raw", "-O", "raw", second, url)
			rig.QEMUImg(t, qemu, "compare", "-f", "raw", "-F", "raw", second, url)

			rig.WantSameFiles(t, "the snapshot", first, c.DogAt(c.Nodes[1], nil, "vdi", "read", "-s", "one", "vol"))
			rig.WantSameFiles(t, "the disk", second, c.DogAt(c.Nodes[1], nil, "vdi", "read", "vol"))
			c.Check("vol")

			c.Nodes[2].Kill()
			rig.QEMUImg(t, qemu, "compare", "-f", "raw", "-F", "raw", second, url)
			rig.WantSameFiles(t, "the snapshot with a node less", first, c.DogAt(c.Nodes[1], nil, "vdi", "read", "-s", "one", "vol"))
		})
	}
}

// TestISCSIWithLocks opens a disk in a cluster that keeps locks.
func TestISCSIWithLocks(t *testing.T) {
	t.Parallel()
	tg := rig.StartTarget(t)
	qemu := harness.Need(t, "qemu-img")[0]
	c := harness.Start(t, harness.Config{ShortPorts: true})
	c.Format(2, "-l")
	c.Dog("vdi", "create", "vol", "64M")
	url := tg.Export("tcp:" + c.Nodes[0].Addr() + ":vol")
	if got := c.Dog("vdi", "lock", "list"); !strings.Contains(got, "vol") {
		t.Errorf("dog vdi lock list says\n%s", got)
	}
	image := rig.FileSystem(t, rig.Seed(t), 64<<20)
	rig.QEMUImg(t, qemu, "convert", "-n", "-f", "raw", "-O", "raw", image, url)
	rig.QEMUImg(t, qemu, "compare", "-f", "raw", "-F", "raw", image, url)
	tg.Adm("--mode", "target", "--op", "delete", "--force", "--tid", "1")
	if got := c.Dog("vdi", "lock", "list"); strings.Contains(got, "vol") {
		t.Errorf("after the target has gone dog vdi lock list says\n%s", got)
	}
}
