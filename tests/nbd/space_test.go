package nbd_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/rig"
)

// TestNBDReservesAndFreesSpace looks at the stores' files after zeroes with NO_HOLE, after
// trims that are smaller than an object, and after a preallocation.
func TestNBDReservesAndFreesSpace(t *testing.T) {
	t.Parallel()
	harness.Need(t, "qemu-io")
	one, three := rig.NBDCluster(t, 1, 1), rig.NBDCluster(t, 3, 3)
	for _, disk := range []struct {
		cluster          *harness.Cluster
		name, redundancy string
		stored           int64
	}{{one, "replayed", "1", 8 << 20}, {three, "copied", "3", 24 << 20}, {three, "coded", "2:1", 12 << 20}} {
		c := disk.cluster
		qemuIO := func(args ...string) {
			rig.Tool(t, "qemu-io", append(args, "-f", "raw", "-d", "unmap", rig.NBDURI(c.Nodes[0], disk.name))...)
		}
		c.Dog("vdi", "create", "-c", disk.redundancy, disk.name, "8M")
		qemuIO("-c", "write -P 1 1M 4k", "-c", "write -z 0 8M")
		if c == one { // with more nodes, recovery may rebuild the copies of one that starts late
			c.Kill()
			c.StartAll()
			c.WaitRecovered()
		}
		qemuIO("-c", "read -P 0 0 8M", "-c", "write -P 1 3M 2M")
		if _, got := dataFiles(c); got < disk.stored {
			t.Errorf("%s: %d bytes are allocated, want %d", disk.name, got, disk.stored)
		}
		c.Check(disk.name)
		qemuIO("-c", "discard 3584k 1M", "-c", "read -P 1 3M 512k", "-c", "discard 3M 512k", "-c", "discard 4608k 512k")
		if files, _ := dataFiles(c); files != 0 {
			t.Errorf("%s: %d files are left of a disk without data", disk.name, files)
		}
		c.Dog("vdi", "create", "-P", "-c", disk.redundancy, "thick", "8M")
		if _, got := dataFiles(c); got < disk.stored {
			t.Errorf("%s: -P has allocated %d bytes, want %d", disk.name, got, disk.stored)
		}
		c.Dog("vdi", "delete", "thick")
	}
}

func TestRecoveryKeepsReservedSpace(t *testing.T) {
	t.Parallel()
	c := harness.New(t, harness.Config{Nodes: 2})
	c.Nodes[0].Start()
	c.WaitJoined()
	c.Format(1)
	c.Dog("vdi", "create", "-P", "-c", "2", "thick", "8M")
	c.Dog("vdi", "create", "-c", "2", "thin", "8M")
	c.DogAt(c.Nodes[0], []byte("data"), "vdi", "write", "thin")
	c.Nodes[1].Start()
	c.WaitRecovered()
	if files, got := dataFiles(c); files != 6 || got < 16<<20 || got > 17<<20 {
		t.Errorf("%d files have %d bytes, want 6 with little more than 16 MiB", files, got)
	}
}

func TestRecoveryKeepsTheReservedSpaceOfStrips(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Config{})
	c.Format(3)
	c.Dog("vdi", "create", "-P", "-c", "2:1", "thick", "8M")
	c.Dog("vdi", "create", "-c", "2:1", "thin", "8M")
	c.DogAt(c.Nodes[0], []byte("data"), "vdi", "write", "thin")
	c.Nodes[2].Stop()
	c.WaitRunning()
	rig.NoError(t, os.RemoveAll(c.Nodes[2].Dir))
	c.Nodes[2].Start()
	c.WaitRecovered()
	if files, got := dataFiles(c); files != 9 || got < 12<<20 || got > 13<<20 {
		t.Errorf("%d files have %d bytes, want 9 with little more than 12 MiB", files, got)
	}
}

// The second volume has one sparse object, and that stays sparse.
func TestAConversionKeepsReservedSpace(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Config{})
	c.Format(2)
	c.Dog("cluster", "lock", "on") // so that a conversion deletes the old objects
	c.Dog("vdi", "create", "-P", "-z", "20", "thick", "2M")
	c.Dog("vdi", "create", "-z", "20", "thin", "1M")
	volumes := []string{"thick", "thin"}
	wantSpace := func(after string, mib int64) {
		t.Helper()
		c.Until(fmt.Sprint(mib, " MiB after ", after), func(context.Context) error {
			if _, got := dataFiles(c); got < mib<<20 || got > mib<<20+1<<19 {
				return fmt.Errorf("the objects have %d bytes", got)
			}
			return nil
		})
	}
	for _, name := range volumes {
		c.DogAt(c.Nodes[0], []byte("data"), "vdi", "write", name, "0", "4")
	}
	for _, step := range []struct {
		policy string
		mib    int64
	}{{"3", 6}, {"2:1", 3}, {"2", 4}} {
		for _, name := range volumes {
			c.Dog("vdi", "alter-copy", "-f", "-c", step.policy, name)
		}
		wantSpace("the conversion to "+step.policy, step.mib)
	}
	c.Dog("vdi", "snapshot", "-s", "base", "thin")
	c.Dog("vdi", "clone", "-P", "-s", "base", "thin", "clone")
	wantSpace("a preallocated clone", 6)
	for _, name := range append(volumes, "clone") {
		if got := c.Dog("vdi", "read", name, "0", "5"); got != "data\x00" {
			t.Errorf("%s begins with %q", name, got)
		}
	}
}

// dataFiles counts the files of the data objects of all nodes, and their allocated bytes.
func dataFiles(c *harness.Cluster) (files int, bytes int64) {
	for _, n := range c.Nodes {
		paths, _ := filepath.Glob(filepath.Join(n.Dir, "obj", "00*"))
		for _, path := range paths {
			if info, err := os.Stat(path); err == nil {
				files, bytes = files+1, bytes+info.Sys().(*syscall.Stat_t).Blocks*512
			}
		}
	}
	return files, bytes
}
