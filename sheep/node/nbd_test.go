package node_test

import (
	"fmt"
	"testing"

	"sheepdog/nbd"
	"sheepdog/sheep"
	"sheepdog/sheep/node"
	"sheepdog/sheep/node/nodetest"
	"sheepdog/sheep/proto"
	"sheepdog/tests/nbdclient"
)

// TestNBDClientsOfANodeShareTheLockAndLoseItTogether runs in real time: NBD uses real sockets.
func TestNBDClientsOfANodeShareTheLockAndLoseItTogether(t *testing.T) {
	t.Chdir(t.TempDir()) // keeps the paths of the sockets short
	socket := func(zone sheep.ZoneID) string { return fmt.Sprintf("unix:%d.sock", zone) }
	c := nodetest.New(t, 2, func(cfg *node.Config) {
		addr, err := nbd.ParseAddress(socket(cfg.Zone))
		check(t, err)
		cfg.NBD.Addrs = []nbd.Address{addr}
	})
	c.Format(2)
	disk := createDisk(t, c, "disk")
	open := func(zone sheep.ZoneID) *nbdclient.Client {
		conn, err := nbdclient.Dial(t.Context(), socket(zone), "disk")
		check(t, err)
		t.Cleanup(func() { conn.Close() })
		return conn
	}
	first, second := open(0), open(0)
	check(t, first.WriteAt(t.Context(), []byte("data"), 0))
	check(t, second.Zero(t.Context(), 1, 2))
	check(t, second.Flush(t.Context()))
	if _, err := nbdclient.Dial(t.Context(), socket(1), "disk"); err == nil {
		t.Error("a client of another node has opened the locked disk")
	}

	check(t, c.Machines[0].Admin().Release(t.Context(), disk, proto.LockNormal, ""))
	next := open(1)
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
