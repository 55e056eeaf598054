package tests_test

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"testing"

	"sheepdog/tests/harness"
	"sheepdog/tests/native"
)

// TestNodesAreRestartedOneAfterTheOther restarts all nodes as for an upgrade, while
// clients of every kind use disks. None gets an error, and none waits for long.
func TestNodesAreRestartedOneAfterTheOther(t *testing.T) {
	qemuNBD := harness.Need(t, "qemu-nbd")[0]
	tg := startTarget(t)
	c := harness.New(t, harness.Config{ShortPorts: true})
	withNBD(c.Nodes)
	for _, n := range c.Nodes {
		n.Start()
		c.WaitJoined()
	}
	c.Format(3, "-l")

	loads := []*steady{
		startRedialer(t, c, c.Nodes[0], "one", 1, 4),
		startRedialer(t, c, c.Nodes[1], "four", 4, 4),
	}
	for _, name := range []string{"files", "native", "scsi"} {
		c.Dog("vdi", "create", name, strconv.Itoa(steadySize))
	}
	f, err := os.OpenFile(mountSheepfs(t, c, c.Nodes[2]).path("volume/files"), os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	dev, err := native.Open(t.Context(), native.Config{Servers: c.Addrs(1), WriteBack: true}, "native")
	if err != nil {
		t.Fatal(err)
	}
	defer dev.Close()
	scsi := exportAgain(t, qemuNBD, tg.export("tcp:"+c.Nodes[0].Addr()+":scsi"))
	loads = append(loads,
		startSteady(t, "files", fileDevice{f}, 4),
		startSteady(t, "native", dev, 4),
		startSteady(t, "scsi", newRedialer(t, scsi, "", 1), 4))

	for _, n := range c.Nodes {
		awaitWrites(t, c, loads, 50)
		n.Stop()
		n.Start()
		c.WaitRecovered()
	}
	awaitWrites(t, c, loads, 50)
	for _, l := range loads {
		l.finish(t)
		harness.Promised(t, "the slowest request of "+l.name, l.load.Slowest(), pause)
	}
	for _, l := range loads {
		l.verify(t, c, false)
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

// A fileDevice is a disk that is a file.
type fileDevice struct{ f *os.File }

func (d fileDevice) Size() int64 { return steadySize }

func (d fileDevice) ReadAt(_ context.Context, p []byte, off int64) error {
	_, err := d.f.ReadAt(p, off)
	return err
}

func (d fileDevice) WriteAt(_ context.Context, p []byte, off int64) error {
	_, err := d.f.WriteAt(p, off)
	return err
}

func (d fileDevice) Flush(context.Context) error { return d.f.Sync() }

// TestNothingIsLostWithTheOnlyCopy restarts nodes that have the only copies of what
// guests have not flushed. These wait, and are told of no losses.
func TestNothingIsLostWithTheOnlyCopy(t *testing.T) {
	t.Parallel()
	c := nbdCluster(t, 3, 1)
	loads := guestOnEach(t, c, 4)
	for _, n := range c.Nodes {
		awaitWrites(t, c, loads, 300)
		n.Stop()
		n.Start()
		c.WaitRecovered()
	}
	keptAll(t, c, loads, 300)
}
