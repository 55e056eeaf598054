package drives_test

import (
	"bytes"
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/powerfs"
	"sheepdog/tests/lib/rig"
	"sheepdog/tests/lib/tier"
)

// filled has others take the last byte of each disk.
func filled(disks []*powerfs.FS) {
	for _, d := range disks {
		d.SetCapacity(d.Used())
	}
}

// TestDisksFilledByOthers kills nodes whose disks have not one byte free. The rest go
// on in the next epochs, serve reads and overwrite in place, and all start again on the
// full disks.
func TestDisksFilledByOthers(t *testing.T) {
	t.Parallel()
	const size = 16 << 20
	disks, dirs := rig.NewDrives(t, 3)
	c := harness.Start(t, harness.Config{Dirs: dirs, Args: []string{"--journal-size", "16M"}})
	c.Format(3)
	c.Dog("vdi", "create", "disk", "32M")
	write(t, c, "disk", size)

	filled(disks)
	c.Nodes[2].Kill()
	c.WaitRunning()
	write(t, c, "disk", size)
	c.Nodes[2].Start()
	c.WaitRecovered()
	write(t, c, "disk", size)

	c.Kill()
	filled(disks)
	for _, n := range c.Nodes {
		n.Start()
	}
	c.WaitRecovered()
	write(t, c, "disk", size)
	c.Check("disk")

	c.Shutdown()
	filled(disks)
	c.StartAll()
	c.Check("disk")
}

// A clone shares objects with its snapshot, so the deletions write ledgers.
func TestADeletionFreesDisksFilledByOthers(t *testing.T) {
	const size = 16 << 20
	disks, dirs := rig.NewDrives(t, 1)
	c := harness.Start(t, harness.Config{Nodes: 1, Dirs: dirs, Args: []string{"--journal-size", "16M"}})
	c.Format(1)
	c.Dog("vdi", "create", "disk", "16M")
	c.DogAt(c.Nodes[0], bytes.Repeat([]byte{1}, size), "vdi", "write", "disk")
	c.Dog("vdi", "snapshot", "-s", "tag", "disk")
	c.Dog("vdi", "clone", "-s", "tag", "disk", "clone")
	filled(disks)
	full := disks[0].Used()
	c.Dog("vdi", "delete", "clone")
	c.Dog("vdi", "delete", "disk")
	c.Dog("vdi", "delete", "-s", "tag", "disk")
	c.Until("free space", func(context.Context) error {
		if freed := full - disks[0].Used(); freed < size-2<<20 { // spare files and ledgers may take some
			return fmt.Errorf("%d bytes are free", freed)
		}
		return nil
	})
}

func TestCodedDataFillsSmallDisks(t *testing.T) {
	const size = 256 << 20
	disks, dirs := rig.NewDrives(t, 3)
	for _, d := range disks {
		d.SetSize(64 << 20)
	}
	c := harness.Start(t, harness.Config{Dirs: dirs})
	c.Format(3)
	c.Dog("vdi", "create", "-c", "2:1", "coded", "256M")
	fillUp(t, c, "coded", size)
	write(t, c, "coded", 32<<20) // these bytes have their space
	for i, n := range c.Nodes {
		if !n.Alive() {
			t.Errorf("node %d died of its full disk", i)
		}
	}
}

// A checkpoint moves the staged writes into files, and a guest stages more than this drive has room for.
func TestAGuestOverwritesCodedDataOnFullExt4(t *testing.T) {
	tier.NightlyOnly(t)
	programs := harness.Need(t, "mkfs.ext4", "fio")
	var dirs []string
	for range 3 {
		file := filepath.Join(t.TempDir(), "ext4")
		rig.Run(t, programs[0], "-q", "-m", "0", file, "64M")
		dirs = append(dirs, rig.LoopMount(t, file).Dir)
	}
	c := harness.New(t, harness.Config{Dirs: dirs})
	rig.WithNBD(c.Nodes)
	for _, n := range c.Nodes {
		n.Start()
	}
	c.WaitJoined()
	c.Format(3)
	c.Dog("vdi", "create", "-c", "2:1", "coded", "256M")
	if r := c.RunDog(c.Nodes[0], bytes.Repeat(rig.Noise(4<<20), 32), "vdi", "write", "coded"); !strings.Contains(r.Stderr, "no space") {
		t.Errorf("a write of more than fits: %+v", r)
	}
	rig.Run(t, programs[1], "--name=guest", "--ioengine=nbd", "--uri="+rig.NBDURI(c.Nodes[0], "coded"), "--rw=randwrite", "--bs=64k", "--iodepth=8", "--size=32M")
	if alive := len(c.Alive()); alive != 3 {
		t.Errorf("%d of 3 nodes live", alive)
	}
}

// TestMachinesFilledByOthers is TestDisksFilledByOthers in a cluster of machines, which keeps its
// log on the same disks.
func TestMachinesFilledByOthers(t *testing.T) {
	t.Parallel()
	disks, dirs := rig.NewDrives(t, 3)
	h := harness.NewHosts(t, 3, rig.GossipArgs("--journal-size", "16M"))
	for i, n := range h.Nodes {
		n.Dir = dirs[i]
		n.Start()
	}
	all := rig.HostsUpTo(3)
	h.WaitMembers(all, all)
	h.Dog(0, nil, "cluster", "format", "-c", "3")
	rig.AwaitService(h, all)
	h.Dog(0, nil, "vdi", "create", "disk", "16M")
	content := bytes.Repeat([]byte("sixteen bytes..."), 1<<20)
	h.Dog(0, content, "vdi", "write", "disk")

	filled(disks)
	h.Nodes[2].Kill()
	rest := rig.HostsUpTo(2)
	h.WaitMembers(rest, rest)
	copy(content, "other bytes")
	h.Dog(1, content, "vdi", "write", "disk")
	if r := h.Run(0, nil, "cluster", "health"); !strings.Contains(r.Stdout, "full") {
		t.Errorf("dog cluster health says\n%s", r.Stdout)
	}

	h.Kill()
	filled(disks)
	for _, n := range h.Nodes {
		n.Start()
	}
	h.WaitMembers(all, all)
	h.WaitRecovered()
	if got := h.Dog(2, nil, "vdi", "read", "disk"); got != string(content) {
		t.Error("the disk has not what was written")
	}
	h.Check(0, "disk")
}
