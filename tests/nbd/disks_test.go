package nbd_test

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/nbdclient"
	"sheepdog/tests/lib/rig"
)

// TestNBDLocks opens disks of a cluster that locks them: one sheep at a time,
// any number of connections to it.
func TestNBDLocks(t *testing.T) {
	t.Parallel()
	c := harness.New(t, harness.Config{Nodes: 3})
	rig.WithNBD(c.Nodes)
	for _, n := range c.Nodes {
		n.Start()
		c.WaitJoined()
	}
	c.Format(2, "-l")
	rng := rand.New(rand.NewPCG(rig.Seed(t), 1))
	c.Dog("vdi", "create", "vol", "64M")
	first, err := nbdclient.Dial(t.Context(), "unix:"+rig.NBDSocket(c.Nodes[0]), "vol")
	if err != nil {
		t.Fatal(err)
	}
	one := rig.Put(t, first, rng, 5<<20, 8192)
	rig.Expect(t, rig.DialNBD(t, c.Nodes[0], "vol"), 5<<20, one)
	c.Dog("vdi", "snapshot", "-s", "one", "vol") // the lock goes on with the new head
	two := rig.Put(t, first, rng, 6<<20, 8192)
	rig.Expect(t, rig.DialNBD(t, c.Nodes[1], "vol@one"), 5<<20, one)

	if list := c.Dog("vdi", "lock", "list"); !strings.Contains(list, "vol") || !strings.Contains(list, fmt.Sprint("port:", c.Nodes[0].Port.Number)) {
		t.Errorf("dog vdi lock list: %s", list)
	}
	c.Nodes[0].Kill()
	c.WaitRunning()
	dev, err := nbdclient.Dial(t.Context(), "unix:"+rig.NBDSocket(c.Nodes[1]), "vol") // the same process fails over
	if err != nil {
		t.Fatal(err)
	}
	rig.Expect(t, dev, 5<<20, one)
	rig.Expect(t, dev, 6<<20, two)
	rig.Put(t, dev, rng, 7<<20, 4096)
	if err := dev.Close(); err != nil {
		t.Fatal(err)
	}
	c.Nodes[0].Start()
	c.WaitRecovered()
	rig.Put(t, rig.DialNBD(t, c.Nodes[2], "vol/client=next"), rng, 7<<20, 4096)
}

// TestNBDDisksChange resizes, deletes and makes anew a disk that is open.
func TestNBDDisksChange(t *testing.T) {
	t.Parallel()
	c := rig.NBDCluster(t, 3, 3)
	rng := rand.New(rand.NewPCG(rig.Seed(t), 1))
	c.Dog("vdi", "create", "vol", "64M")
	old := rig.DialNBD(t, c.Nodes[0], "vol")
	data := rig.Put(t, old, rng, 3<<20, 2<<20)

	c.DogAt(c.Nodes[1], nil, "vdi", "resize", "vol", "128M")
	rig.Expect(t, old, 90<<20, rig.Put(t, old, rng, 90<<20, 4096)) // behind the size that it was told
	bigger := rig.DialNBD(t, c.Nodes[0], "vol")
	if bigger.Size() != 128<<20 {
		t.Errorf("after a resize a new client sees %d bytes", bigger.Size())
	}
	tail := rig.Put(t, bigger, rng, 100<<20, 4096)
	rig.Expect(t, bigger, 3<<20, data)
	rig.Expect(t, old, 3<<20, data)
	data = rig.Put(t, old, rng, 3<<20, 1<<20)
	if err := old.ReadAt(t.Context(), make([]byte, 512), 128<<20); err == nil {
		t.Error("a client reads beyond the end of the disk")
	}
	rig.Expect(t, rig.DialNBD(t, c.Nodes[2], "vol"), 100<<20, tail)

	c.DogAt(c.Nodes[1], nil, "vdi", "delete", "vol")
	if err := old.WriteAt(t.Context(), data, 3<<20); err == nil {
		t.Error("a disk that was deleted was written to")
	}
	c.Dog("vdi", "create", "vol", "32M")
	fresh := rig.DialNBD(t, c.Nodes[0], "vol")
	if fresh.Size() != 32<<20 {
		t.Errorf("a disk that was made anew has %d bytes", fresh.Size())
	}
	rig.Expect(t, fresh, 3<<20, make([]byte, 1<<20))
	data = rig.Put(t, fresh, rng, 3<<20, 1<<20)
	if err := old.WriteAt(t.Context(), make([]byte, 512), 3<<20); err == nil {
		t.Error("a client of the disk before writes to the new one")
	}
	rig.Expect(t, fresh, 3<<20, data)
	c.Check("vol")
}

// TestNBDMoves hands a disk from sheep to sheep, as the migration of a machine
// does: the target connects and reads while the source still writes, and goes
// on when that has flushed.
func TestNBDMoves(t *testing.T) {
	t.Parallel()
	const size = 48 << 20
	c := rig.NBDCluster(t, 3, 2)
	rng := rand.New(rand.NewPCG(rig.Seed(t), 1))
	c.Dog("vdi", "create", "vol", strconv.Itoa(size))
	model := make([]byte, size)
	source := rig.DialNBD(t, c.Nodes[0], "vol")
	for round := range 12 {
		target := rig.DialNBD(t, c.Nodes[(round+1)%3], "vol")
		for i := range 20 {
			off := rng.Int64N(size - 100_000)
			copy(model[off:], rig.Put(t, source, rng, off, 1+rng.IntN(100_000)))
			if i%4 == 0 {
				off := rng.Int64N(size - 100_000)
				rig.Expect(t, target, off, model[off:off+100_000])
			}
		}
		if round%3 == 2 {
			c.Dog("vdi", "snapshot", "-s", fmt.Sprint("s", round), "vol")
		}
		if err := source.Flush(t.Context()); err != nil {
			t.Fatal(err)
		}
		source = target
	}
	for _, n := range c.Nodes {
		rig.Expect(t, rig.DialNBD(t, n, "vol"), 0, model[:24<<20])
		rig.Expect(t, rig.DialNBD(t, n, "vol"), 24<<20, model[24<<20:])
	}
	c.Check("vol")
}

// TestNBDExports chooses what is exported, and how.
func TestNBDExports(t *testing.T) {
	t.Parallel()
	harness.Need(t, "nbdinfo")
	c := rig.NBDCluster(t, 1, 1, "--nbd-exports", "vm-*,alice", "--nbd-read-only", "--nbd-default-export", "alice")
	for _, name := range []string{"vm-1", "vm-2", "alice", "bob"} {
		c.Dog("vdi", "create", name, "16M")
	}
	n := c.Nodes[0]
	list := rig.Tool(t, "nbdinfo", "--list", rig.NBDURI(n, ""))
	for name, want := range map[string]bool{"vm-1": true, "vm-2": true, "alice": true, "bob": false} {
		if got := strings.Contains(list, fmt.Sprintf("export=%q", name)); got != want {
			t.Errorf("%s is in the list: %v, want %v\n%s", name, got, want, list)
		}
	}
	dev := rig.DialNBD(t, n, "")
	if dev.Flags()&nbdclient.FlagReadOnly == 0 {
		t.Error("an export is not read-only")
	}
	if err := dev.WriteAt(t.Context(), make([]byte, 512), 0); err == nil {
		t.Error("a read-only export was written to")
	}
	rig.Expect(t, dev, 0, make([]byte, 512))
	if dev, err := nbdclient.Dial(t.Context(), "unix:"+rig.NBDSocket(n), "bob"); err == nil {
		dev.Close()
		t.Error("a disk that is not exported was opened")
	}
}
