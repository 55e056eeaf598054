package node_test

import (
	"testing"

	"sheepdog/sheep"
	"sheepdog/sheep/node/nodetest"
	"sheepdog/sheep/placement"
	"sheepdog/sheep/proto"
	"sheepdog/sheep/remote"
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
		for _, at := range ring.Place(id, int(header.Copies)) {
			digest, err := admin.Hash(t.Context(), members.Nodes[at], id, members.Epoch)
			check(t, err)
			holders[digest] = append(holders[digest], at)
		}
		if len(holders) != 1 {
			t.Errorf("the copies of object %v differ: %x", id, holders)
		}
	}
}
