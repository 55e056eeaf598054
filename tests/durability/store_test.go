package durability_test

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/load"
	"sheepdog/tests/lib/native"
	"sheepdog/tests/lib/rig"
	"sheepdog/tests/lib/tier"
)

// writeBlocks makes deferred writes of 4 KiB, stride bytes apart, to the disk and to its
// image. The disk stays open.
func writeBlocks(t *testing.T, c *harness.Cluster, name string, image []byte, stride int) {
	t.Helper()
	d, err := native.Open(t.Context(), native.Config{Servers: c.Addrs(0), WriteBack: true}, name)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { d.Close() })
	for off := stride / 2; off < len(image); off += stride {
		n := copy(image[off:], load.Noise(4096))
		if err := d.WriteAt(t.Context(), image[off:off+n], int64(off)); err != nil {
			t.Fatal(err)
		}
	}
}

// fullDisk creates a disk of noise, and returns its image.
func fullDisk(c *harness.Cluster, name string) []byte {
	image := load.Noise(16 << 20)
	c.Dog("vdi", "create", name, fmt.Sprint(len(image)))
	c.DogAt(c.Nodes[0], image, "vdi", "write", name)
	return image
}

// No node lives to report a loss, so there must be none.
func TestAKillOfAllDaemonsKeepsUnflushedSmallWrites(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Config{})
	c.Format(1) // some objects are with the gateway, some with its peers
	image := fullDisk(c, "vol")
	for range 3 {
		writeBlocks(t, c, "vol", image, 1<<20)
		c.Kill()
		c.StartAll()
		rig.WantDisk(t, c, "vol", image)
	}
}

// cloneOnXFS starts three nodes on one XFS, and makes the disks "base" and "clone" of image.
func cloneOnXFS(t *testing.T) (c *harness.Cluster, image []byte, dir string) {
	mkfs := harness.Need(t, "mkfs.xfs")[0]
	if known, _ := os.ReadFile("/proc/filesystems"); !bytes.Contains(known, []byte("\txfs\n")) {
		tier.Skip(t, tier.Machine, "the kernel has no XFS: try modprobe xfs")
	}
	file := filepath.Join(t.TempDir(), "xfs")
	rig.Run(t, mkfs, "-q", "-d", "file,size=1g,name="+file)
	dir = rig.LoopMount(t, file).Dir
	c = harness.New(t, harness.Config{})
	for _, n := range c.Nodes {
		n.Dir = filepath.Join(dir, fmt.Sprint(n.ID))
		n.Args = append(n.Args, "--journal-size", "8M") // a larger one grows, and takes space meanwhile
		n.Start()
	}
	c.WaitJoined()
	c.Format(3)
	image = fullDisk(c, "base")
	c.Dog("vdi", "snapshot", "-s", "gold", "base")
	c.Dog("vdi", "clone", "-s", "gold", "base", "clone")
	return c, image, dir
}

func freeBytes(t *testing.T, dir string) int64 {
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		t.Fatal(err)
	}
	return int64(st.Bavail) * st.Bsize
}

func TestAClonesFirstWritesShareExtentsOnXFS(t *testing.T) {
	t.Parallel()
	c, base, dir := cloneOnXFS(t)
	image, before := bytes.Clone(base), freeBytes(t, dir)
	writeBlocks(t, c, "clone", image, 4<<20)
	if took := before - freeBytes(t, dir); took > 4<<20 {
		t.Errorf("four small writes take %d MiB", took>>20)
	}
	rig.WantDisk(t, c, "base", base)
	rig.WantDisk(t, c, "clone", image)
	c.Check("clone")
}

func TestAFullXFSRefusesOverwritesOfSharedExtents(t *testing.T) {
	t.Parallel()
	c, image, dir := cloneOnXFS(t)
	writeBlocks(t, c, "clone", image, 4<<20)
	d := rig.OpenNative(t, c, "clone")
	err := d.WriteAt(t.Context(), image[:4096], 0) // the stores look at their free space
	rig.Run(t, "fallocate", "-l", fmt.Sprint(freeBytes(t, dir)-2<<20), filepath.Join(dir, "filler"))
	for off := 0; err == nil && off < len(image); off += 16 << 10 {
		err = d.WriteAt(t.Context(), image[off:][:4096], int64(off))
	}
	if err == nil {
		t.Error("the stores have answered writes for which they have no space")
	}
	rig.Run(t, "rm", filepath.Join(dir, "filler"))
	rig.WantDisk(t, c, "clone", image)
	c.Shutdown()
}
