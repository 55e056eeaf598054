package volumes_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/rig"
	"sheepdog/tests/lib/tier"
)

// codedCluster starts six nodes with NBD sockets, and formats them for 4:2, objects of
// 1 MiB and locks.
func codedCluster(t *testing.T) *harness.Cluster {
	t.Helper()
	c := harness.New(t, harness.Config{Nodes: 6, ShortPorts: true})
	rig.WithNBD(c.Nodes)
	for _, n := range c.Nodes {
		n.Start()
		c.WaitJoined()
	}
	c.Dog("cluster", "format", "-c", "4:2", "-z", "20", "-l")
	c.WaitRunning()
	return c
}

// A frontEnd opens the disk "vol", which has the content model. Each call of change writes,
// zeroes and discards parts of both, and reads the disk back.
type frontEnd func(t *testing.T, c *harness.Cluster, model []byte) (change, detach func())

// randomCommands runs a front end that qemu-io can reach.
func randomCommands(t *testing.T, program, url string, model []byte) (change, detach func()) {
	const block, object = 64 << 10, 1 << 20 // all bytes of a block are equal
	disk, rng := rig.OpenQEMUIO(t, program, url), rand.New(rand.NewPCG(rig.Seed(t), 0))
	return func() {
		if !strings.HasPrefix(url, "iscsi:") { // tgt offers no discard by default
			off := rng.IntN(len(model)/object) * object
			disk.Do(fmt.Sprintf("discard %d %d", off, object))
			clear(model[off : off+object])
		}
		for i := range 4 {
			off, b, how := rng.IntN(len(model)/block-2)*block, 0, "-z"
			if i > 0 {
				b = 1 + rng.IntN(255)
				how = fmt.Sprint("-P ", b)
			}
			disk.Do(fmt.Sprintf("write %s %d %d", how, off, 3*block))
			copy(model[off:], bytes.Repeat([]byte{byte(b)}, 3*block))
		}
		disk.Do("flush")
		for off := 0; off < len(model); off += block {
			disk.Do(fmt.Sprintf("read -P %d %d %d", model[off], off, block))
		}
	}, disk.Close
}

func overNBD(t *testing.T, c *harness.Cluster, model []byte) (change, detach func()) {
	return randomCommands(t, harness.Need(t, "qemu-io")[0], rig.NBDURI(c.Nodes[1], "vol"), model)
}

func overQEMU(t *testing.T, c *harness.Cluster, model []byte) (change, detach func()) {
	return randomCommands(t, harness.FromEnv(t, "QEMU_IO_SHEEPDOG"), rig.NativeURLs(c, "vol")["tcp"], model)
}

func overISCSI(t *testing.T, c *harness.Cluster, model []byte) (change, detach func()) {
	tg := rig.StartTarget(t)
	url := tg.Export("tcp:" + c.Nodes[1].Addr() + ":vol")
	rig.QEMUImg(t, harness.Need(t, "qemu-img")[0], "info", url) // skips the test without the driver
	change, logout := randomCommands(t, harness.Need(t, "qemu-io")[0], url, model)
	return change, func() {
		logout()
		tg.Adm("--mode", "target", "--op", "delete", "--force", "--tid", "1")
	}
}

func overSheepfs(t *testing.T, c *harness.Cluster, model []byte) (change, detach func()) {
	m := rig.MountSheepfs(t, c, c.Nodes[1])
	if got := m.Read("vdi/vol/objects"); strings.Count(got, " (strips of 4:2)\n") != strings.Count(got, "\n")-2 {
		t.Errorf("all objects but the inode should have strips:\n%s", got)
	}
	f, err := os.OpenFile(m.Path("volume/vol"), os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { f.Close() })
	d := &rig.ModelDisk{T: t, F: f, Want: model, Rand: rand.New(rand.NewPCG(rig.Seed(t), 0))}
	return func() {
		for range 20 {
			err = errors.Join(err, d.Step())
		}
		if err = errors.Join(err, f.Sync(), d.Compare(0, int64(len(model)))); err != nil {
			t.Fatal(err)
		}
	}, func() { f.Close() }
}

func awaitUnlocked(c *harness.Cluster) {
	c.Until("the end of the lock", func(context.Context) error {
		if got := c.Dog("vdi", "lock", "list"); strings.Contains(got, "\n  vol ") { // tgt leaves its locks on snapshots
			return errors.New(got)
		}
		return nil
	})
}

func TestTheLifeOfACodedDisk(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name   string
		attach frontEnd
		native bool // the client keeps its map
	}{{"NBD", overNBD, false}, {"sheepfs", overSheepfs, false}, {"tgt", overISCSI, true}, {"QEMU", overQEMU, true}} {
		t.Run(test.name, func(t *testing.T) {
			if test.name == "sheepfs" {
				tier.NightlyOnly(t) // behind its door it has the path of NBD
			}
			t.Parallel()
			c, model := codedCluster(t), bytes.Repeat([]byte{7}, 8<<20)
			c.Dog("vdi", "create", "vol", "8M")
			c.DogAt(c.Nodes[0], model, "vdi", "write", "vol")
			change, detach := test.attach(t, c, model)
			change()
			if r := c.RunDog(c.Nodes[2], []byte("x"), "vdi", "write", "vol"); r.Code == 0 {
				t.Fatal("dog writes to a disk that a client has locked")
			}
			c.Dog("vdi", "snapshot", "-s", "one", "vol")
			c.Dog("vdi", "clone", "-s", "one", "vol", "clone")
			first := slices.Clone(model)
			change()

			for _, policy := range []string{"3", "2", "4:2"} {
				done := make(chan harness.Run, 1)
				go func() { done <- c.RunDog(c.Nodes[2], nil, "vdi", "alter-copy", "-f", "-c", policy, "vol") }()
				for len(done) == 0 {
					change()
				}
				if r, list := <-done, c.Dog("vdi", "list"); r.Code != 0 || strings.Contains(list, "alter-copy.") != test.native {
					t.Fatalf("alter-copy should keep its snapshot only for a native client: %+v\n%s", r, list)
				}
				change()
			}
			detach()
			awaitUnlocked(c)
			for _, tag := range regexp.MustCompile(`alter-copy\.\d+`).FindAllString(c.Dog("vdi", "list"), -1) {
				c.Dog("vdi", "delete", "-f", "-s", tag, "vol")
			}

			c.Kill()
			c.StartAll()
			c.Dog("vdi", "resize", "vol", "12M")
			model = append(model, make([]byte, 4<<20)...)
			change, detach = test.attach(t, c, model)
			change()
			detach()
			awaitUnlocked(c)
			c.Check("vol")

			c.Dog("vdi", "delete", "vol")
			c.Dog("vdi", "trash", "restore", "vol", "again")
			c.Dog("vdi", "rollback", "-f", "-s", "one", "vol")
			c.Nodes[0].Kill()
			c.Nodes[3].Kill()
			rig.WantDisk(t, c, "again", model)
			rig.WantDisk(t, c, "vol", first)
			rig.WantDisk(t, c, "clone", first)
		})
	}
}

func TestACodedHyperVolume(t *testing.T) {
	t.Parallel()
	c := codedCluster(t)
	c.Dog("vdi", "create", "-y", "vol", "100T")
	qio, url := harness.Need(t, "qemu-io")[0], rig.NBDURI(c.Nodes[0], "vol")
	rig.QEMUIO(t, qio, url, "write -P 1 0 8M", "write -P 2 99T 5M", "discard 0 4M", "write -z 5M 1000", "flush")
	c.Kill()
	c.StartAll()
	rig.QEMUIO(t, qio, url, "read -P 0 0 4M", "read -P 1 4M 1M", "read -P 0 5M 1000", "read -P 2 99T 5M")
	c.Check("vol")
}

func TestStripsTakeHalfTheSpaceOfThreeCopies(t *testing.T) {
	t.Parallel()
	const size = 16 << 20
	c := codedCluster(t)
	used := func() (sum int) {
		var disks []struct{ Used int }
		if err := json.Unmarshal([]byte(c.Dog("node", "md", "info", "--all", "--json")), &disks); err != nil {
			t.Fatal(err)
		}
		for _, d := range disks {
			sum += d.Used
		}
		return sum
	}
	c.Dog("vdi", "create", "vol", fmt.Sprint(size))
	before := used()
	c.DogAt(c.Nodes[0], rig.Filler(size, 1), "vdi", "write", "vol")
	c.Shutdown() // empties the journals
	c.StartAll()
	if got := float64(used()-before) / size; got < 1.5 || got > 1.6 {
		t.Errorf("a byte takes %.2f bytes, want 1.5", got)
	}
}

func TestAFlippedByteInAnyStripIsRepairedAndNeverRead(t *testing.T) {
	t.Parallel()
	c, want := codedCluster(t), rig.Filler(1<<20, 1)
	c.Dog("vdi", "create", "test", "1M")
	c.DogAt(c.Nodes[0], want, "vdi", "write", "test")
	c.Shutdown() // empties the journals
	c.StartAll()
	for index := range 6 {
		files, err := filepath.Glob(filepath.Join(c.Dir, "*", "obj", fmt.Sprint("007c2b2500000000_", index)))
		if err != nil || len(files) != 1 {
			t.Fatalf("strip %d is in %q: %v", index, files, err)
		}
		right, err := os.ReadFile(files[0])
		if err != nil {
			t.Fatal(err)
		}
		rig.Spoil(t, files[0], int64(40_000*index), 1)
		rig.WantDisk(t, c, "test", want)
		c.Dog("vdi", "check", "test") // no client reads parity
		rig.WantSameFiles(t, fmt.Sprint("strip ", index), files[0], string(right))
	}
}

func TestAGuestOutlivesTwoNodesOfItsCodedDisk(t *testing.T) {
	t.Parallel()
	g := rig.NewGuest(t)
	c, port := harness.New(t, harness.Config{Nodes: 8}), harness.FreePort(t)
	c.Nodes[0].Args = []string{"--nbd", port.String()}
	for _, n := range c.Nodes[:6] {
		n.Start()
		c.WaitJoined()
	}
	c.Format(3)
	c.Dog("cluster", "recover", "delay", "0")
	c.Dog("vdi", "create", "-c", "4:2", "vol", "512M")
	const files = "60"
	disk := []string{"--nbd", fmt.Sprint(port.Number), "--export", "vol", "--fs", "ext4", "--kb", "64"}
	console, wait := g.Boot(append(disk, "--stage", "ack", "--files", files)...)
	for i, n := range c.Nodes[1:3] {
		c.Until("the guest's files", func(context.Context) error {
			if got := console(); strings.Count(got, "GUEST-ACK") < 10*(i+1) {
				return errors.New(got)
			}
			return nil
		})
		n.Kill()
	}
	if strings.Contains(console(), "GUEST-RESULT") {
		t.Fatal("the guest was done before the nodes died")
	}
	for _, n := range c.Nodes[6:] { // the guest's writes wait for the first of them
		n.Start()
	}
	wait()
	c.WaitRecovered()
	c.Check("vol")

	c.Dog("cluster", "min-parity", "0")
	c.Nodes[3].Kill() // from now on every read needs the rebuilt strips
	c.Nodes[4].Kill()
	g.Run(append(disk, "--stage", "acked", "--acked", files)...)
}
