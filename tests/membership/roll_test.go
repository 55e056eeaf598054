package membership_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"testing"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/native"
	"sheepdog/tests/lib/rig"
)

// TestNodesAreRestartedOneAfterTheOther restarts all nodes as for an upgrade, while
// clients of every kind use disks. None gets an error, and none waits for long.
func TestNodesAreRestartedOneAfterTheOther(t *testing.T) {
	qemuNBD := harness.Need(t, "qemu-nbd")[0]
	tg := rig.StartTarget(t)
	c := harness.New(t, harness.Config{ShortPorts: true})
	rig.WithNBD(c.Nodes)
	for _, n := range c.Nodes {
		n.Start()
		c.WaitJoined()
	}
	c.Format(3, "-l")

	loads := []*rig.Steady{
		rig.StartRedialer(t, c, c.Nodes[0], "one", 1, 4),
		rig.StartRedialer(t, c, c.Nodes[1], "four", 4, 4),
	}
	for _, name := range []string{"files", "native", "scsi"} {
		c.Dog("vdi", "create", name, strconv.Itoa(rig.SteadySize))
	}
	f, err := os.OpenFile(rig.MountSheepfs(t, c, c.Nodes[2]).Path("volume/files"), os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	dev, err := native.Open(t.Context(), native.Config{Servers: c.Addrs(1), WriteBack: true}, "native")
	if err != nil {
		t.Fatal(err)
	}
	defer dev.Close()
	scsi := exportAgain(t, qemuNBD, tg.Export("tcp:"+c.Nodes[0].Addr()+":scsi"))
	loads = append(loads,
		rig.StartSteady(t, "files", rig.FileDevice{File: f}, 4),
		rig.StartSteady(t, "native", dev, 4),
		rig.StartSteady(t, "scsi", rig.NewRedialer(t, scsi, "", 1), 4))

	for _, n := range c.Nodes {
		awaitWrites(t, c, loads, 50)
		n.Stop()
		n.Start()
		c.WaitRecovered()
	}
	awaitWrites(t, c, loads, 50)
	for _, l := range loads {
		l.Finish(t)
		harness.Promised(t, "the slowest request of "+l.Name, l.Load.Slowest(), pause)
	}
	for _, l := range loads {
		l.Verify(t, c, false)
	}
}

// exportAgain has QEMU export what is at the URL over NBD, and returns the socket.
func exportAgain(t *testing.T, qemuNBD, url string) string {
	t.Helper()
	socket := filepath.Join(t.TempDir(), "s")
	cmd := exec.Command(qemuNBD, "-f", "raw", "-t", "-e", "4", "--cache=none", "-k", socket, url)
	cmd.Stderr = os.Stderr
	if err := harness.Spawn(cmd); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		harness.KillGroup(cmd)
		cmd.Wait()
	})
	return socket
}

// TestNothingIsLostWithTheOnlyCopy restarts nodes that have the only copies of what
// guests have not flushed. These wait, and are told of no losses.
func TestNothingIsLostWithTheOnlyCopy(t *testing.T) {
	t.Parallel()
	c := rig.NBDCluster(t, 3, 1)
	loads := guestOnEach(t, c, 4)
	for _, n := range c.Nodes {
		awaitWrites(t, c, loads, 300)
		n.Stop()
		n.Start()
		c.WaitRecovered()
	}
	keptAll(t, c, loads, 300)
}
