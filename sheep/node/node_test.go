package node_test

import (
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/base/placement"
	"sheepdog/sheep/node"
	"sheepdog/sheep/node/nodetest"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/store/vfs/vfstest"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// createDisk creates a disk whose objects all exist and hold zeroes.
func createDisk(t *testing.T, c *nodetest.Cluster, name string) sheep.VDIID {
	t.Helper()
	admin := c.Machines[0].Admin()
	disk, err := admin.NewVDI(t.Context(), name, proto.VDIBody{Size: objects * objectSize})
	check(t, err)
	for i := range uint32(objects) {
		check(t, admin.Create(t.Context(), sheep.DataObject(disk, i), 0, make([]byte, blockSize), 0, 0))
		check(t, admin.WriteMap(t.Context(), disk, i, []sheep.VDIID{disk}, 0))
	}
	return disk
}

// wantEqualCopies fails the test unless all holders of each object have the same bytes.
func wantEqualCopies(t *testing.T, c *nodetest.Cluster, disk sheep.VDIID) {
	t.Helper()
	admin := c.Machines[0].Admin()
	members, err := admin.Membership(t.Context())
	check(t, err)
	header, err := admin.Header(t.Context(), disk)
	check(t, err)
	ring := placement.NewRing(members.Nodes)
	for i := range uint32(objects) {
		id := sheep.DataObject(disk, i)
		holders := make(map[remote.Digest][]int)
		for _, at := range ring.Place(id, sheep.Replicated(header.Copies)) {
			digest, err := admin.Hash(t.Context(), members.Nodes[at], id, members.Epoch)
			check(t, err)
			holders[digest] = append(holders[digest], at)
		}
		if len(holders) != 1 {
			t.Errorf("the copies of object %v differ: %x", id, holders)
		}
	}
}

// withDisk runs test in simulated time on three nodes that have a disk named "disk".
func withDisk(t *testing.T, copies uint8, test func(*testing.T, *nodetest.Cluster, sheep.VDIID), options ...func(*node.Config)) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.New(t, 3, options...)
		c.Format(copies)
		test(t, c, createDisk(t, c, "disk"))
	})
}

// wantData fails the test unless the object begins with want through every node.
func wantData(t *testing.T, c *nodetest.Cluster, id sheep.ObjectID, want string) {
	t.Helper()
	for _, m := range c.Machines {
		got := make([]byte, len(want))
		if err := m.Admin().Read(t.Context(), id, got, 0); err != nil || string(got) != want {
			t.Errorf("through %v: got %q, %v; want %q", m.Config.Addr, got, err, want)
		}
	}
}

func TestAShutdownKeepsUnflushedWritesThoughADiskIsLost(t *testing.T) {
	withDisk(t, 3, func(t *testing.T, c *nodetest.Cluster, disk sheep.VDIID) {
		admin, id := c.Machines[0].Admin(), sheep.DataObject(disk, 0)
		check(t, admin.Write(t.Context(), id, []byte("deferred"), 0, proto.FlagCache))
		check(t, admin.Control().Simple(t.Context(), proto.OpShutdown, ""))
		for _, m := range c.Machines {
			m.Wait()
			m.Disk = m.Disk.Crash(nil)
		}
		c.Machines[2].Disk = vfstest.NewMemory(1 << 40)
		for _, m := range c.Machines {
			m.Start()
		}
		c.AwaitRecovery()
		wantData(t, c, id, "deferred")
		wantEqualCopies(t, c, disk)
	})
}

func TestAFullNodeHandsItsObjectsToOthers(t *testing.T) {
	withDisk(t, 2, func(t *testing.T, c *nodetest.Cluster, _ sheep.VDIID) {
		admin := c.Machines[0].Admin()
		disk, err := admin.NewVDI(t.Context(), "thin", proto.VDIBody{Size: 10 * objectSize})
		check(t, err)
		vnodes := func() uint16 {
			members, err := admin.Membership(t.Context())
			check(t, err)
			return members.Nodes[2].VNodes
		}
		before := vnodes()
		c.Machines[2].Disk.SetFree(0)
		time.Sleep(time.Minute) // the store measures its disk now and then
		for i := range uint32(10) {
			check(t, admin.Create(t.Context(), sheep.DataObject(disk, i), 0, []byte("data"), 0, 0))
			wantData(t, c, sheep.DataObject(disk, i), "data")
		}
		if got := vnodes(); got >= before {
			t.Errorf("the full node has %d vnodes, want fewer than %d", got, before)
		}
		c.Machines[2].Disk.SetFree(1 << 40)
		time.Sleep(time.Minute)
		check(t, admin.Control().Simple(t.Context(), proto.OpReweight, ""))
		if got := vnodes(); got < before-1 {
			t.Errorf("with room again the node has %d vnodes, want about %d", got, before)
		}
	})
}

// A node without objects counts for no zone, and the writes of a code of 2:1 wait for a third one.
func TestANodeThatHasGivenAllAwayComesBack(t *testing.T) {
	withDisk(t, 2, func(t *testing.T, c *nodetest.Cluster, _ sheep.VDIID) {
		admin, full := c.Machines[0].Admin(), c.Machines[2]
		vnodes := func() uint16 { return full.Parts().Cluster.View().Nodes[2].VNodes }
		disk, err := admin.NewVDI(t.Context(), "thin", proto.VDIBody{Size: 1000 * objectSize})
		check(t, err)
		before := vnodes()
		full.Disk.SetFree(0)
		time.Sleep(time.Minute) // the store measures its drive now and then
		for i := uint32(0); vnodes() > 0; i++ {
			check(t, admin.Create(t.Context(), sheep.DataObject(disk, i), 0, []byte("data"), 0, 0))
		}
		if time.Sleep(time.Minute); vnodes() > 0 {
			t.Fatalf("the full node has taken %d vnodes", vnodes())
		}
		full.Disk.SetFree(1 << 40)
		if time.Sleep(time.Minute); vnodes() < before-1 {
			t.Errorf("with room again the node has %d vnodes, want about %d", vnodes(), before)
		}
	})
}

// TestAnOldCopyOfAnInodeKeepsNoNameTaken deletes a disk while a node is away. That node then
// restarts the cluster without the others, and tells it of the disk.
func TestAnOldCopyOfAnInodeKeepsNoNameTaken(t *testing.T) {
	for name, gateway := range map[string]bool{"all nodes restart": false, "a gateway lives on": true} {
		t.Run(name, func(t *testing.T) {
			withDisk(t, 3, func(t *testing.T, c *nodetest.Cluster, _ sheep.VDIID) {
				stale, current := c.Machines[0], c.Machines[1]
				if !gateway {
					c.Machines[2].Crash()
				}
				stale.Crash()
				check(t, current.Admin().DeleteVDI(t.Context(), "disk", remote.Version{}))
				c.Stall(current, stale, time.Second) // recovery gets nowhere
				stale.Start()
				current.Crash()
				synctest.Wait()
				stale.Crash()
				stale.Start()
				synctest.Wait()
				current.Start()
				c.AwaitRecovery()
				createDisk(t, c, "disk")
			}, func(cfg *node.Config) { cfg.Gateway = cfg.Zone == 2 })
		})
	}
}
