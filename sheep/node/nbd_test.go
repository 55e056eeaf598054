package node_test

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"
	"time"

	"sheepdog/nbd"
	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/node"
	"sheepdog/sheep/node/nodetest"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/store/vfs/vfstest"
	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/nbdclient"
)

func socket(zone sheep.ZoneID) string { return fmt.Sprintf("unix:%d.sock", zone) }

// exportingNodes starts two nodes that serve NBD. They run in real time: NBD uses real sockets.
func exportingNodes(t *testing.T, options ...func(*node.Config)) *nodetest.Cluster {
	t.Chdir(t.TempDir()) // keeps the paths of the sockets short
	return nodetest.New(t, 2, append(options, func(cfg *node.Config) {
		addr, err := nbd.ParseAddress(socket(cfg.Zone))
		check(t, err)
		cfg.NBD.Addrs = []nbd.Address{addr}
	})...)
}

// exportDisk starts two nodes that export "disk".
func exportDisk(t *testing.T, options ...func(*node.Config)) (*nodetest.Cluster, sheep.VDIID) {
	c := exportingNodes(t, options...)
	c.Format(2)
	return c, createDisk(t, c, "disk")
}

// TestAnExpelledNodeWaitsForNoOwner: the node can rejoin only after it has closed its disks.
func TestAnExpelledNodeWaitsForNoOwner(t *testing.T) {
	c, _ := exportDisk(t)
	conn, err := nbdclient.Dial(t.Context(), socket(1), "disk")
	check(t, err)
	defer conn.Close()
	check(t, conn.WriteAt(t.Context(), []byte("forwarded"), 0))
	begin := time.Now()
	c.Machines[1].Crash()
	harness.Promised(t, "the end of the node", time.Since(begin), 15*time.Second)
}

func TestANodeThatWaitsForOthersDeniesNoExport(t *testing.T) {
	harness.Need(t, "qemu-img")
	c, _ := exportDisk(t)
	for _, m := range c.Machines {
		m.Stop()
	}
	c.Machines[0].Disk = vfstest.NewMemory(1 << 40)
	c.Machines[0].Start()
	out, err := exec.Command("qemu-img", "info", "nbd+unix:///disk?socket=0.sock").CombinedOutput()
	if err == nil || !strings.Contains(string(out), "waiting for") {
		t.Errorf("got %v, %s; want to hear what the node is waiting for", err, out)
	}
}

func TestAnInvalidNameOfAClientIsExplained(t *testing.T) {
	harness.Need(t, "qemu-img")
	exportDisk(t)
	out, err := exec.Command("qemu-img", "info", "nbd+unix:///disk/client=a!?socket=0.sock").CombinedOutput()
	if err == nil || !strings.Contains(string(out), "the name of a client has") {
		t.Errorf("got %v, %s; want the rule for the names of clients", err, out)
	}
}

func TestTheConnectionsOfAClientShareTheDiskAndLoseItTogether(t *testing.T) {
	c, disk := exportDisk(t)
	open := func(zone sheep.ZoneID, client string) *nbdclient.Client {
		conn, err := nbdclient.Dial(t.Context(), socket(zone), "disk/client="+client)
		check(t, err)
		t.Cleanup(func() { conn.Close() })
		return conn
	}
	first, second := open(0, "a"), open(0, "a")
	check(t, first.WriteAt(t.Context(), []byte("data"), 0))
	check(t, second.Zero(t.Context(), 1, 2))
	check(t, second.Flush(t.Context()))

	check(t, c.Machines[0].Admin().Release(t.Context(), disk, proto.LockNormal, ""))
	if _, err := nbdclient.Dial(t.Context(), socket(1), "disk/client=a"); err == nil {
		t.Error("a client on the blocklist has opened the disk")
	}
	next := open(1, "b")
	for _, former := range []*nbdclient.Client{first, second} {
		if err := former.WriteAt(t.Context(), []byte("late"), 0); err == nil {
			t.Error("a client writes without the lock")
		}
	}
	got := make([]byte, 4)
	check(t, next.ReadAt(t.Context(), got, 0))
	if want := "d\x00\x00a"; string(got) != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestAClientOfADeletedDiskClaimsNoNamesake(t *testing.T) {
	c, _ := exportDisk(t)
	conn, err := nbdclient.Dial(t.Context(), socket(0), "disk")
	check(t, err)
	defer conn.Close()
	admin := c.Machines[0].Admin()
	check(t, admin.DeleteVDI(t.Context(), "disk", remote.Version{}))
	createDisk(t, c, "disk")
	if err := conn.WriteAt(t.Context(), []byte("data"), 0); err == nil {
		t.Error("the client writes to another disk")
	}
	if got := c.Machines[0].Parts().Cluster.Attachments().All(); len(got) > 0 {
		t.Errorf("got %+v, want no attachment", got)
	}
}
